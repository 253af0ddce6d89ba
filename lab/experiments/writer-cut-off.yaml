description: The writer is partitioned from all other processes. A reader is promoted, and only one
  of the two acknowledges writes.

cluster:
  readers: 1

duration: 45s

workloads:
  ledger:
    clients: 4
    rate: 100
    options: {cancel-commits: true}

faults:
  - at: 8s
    for: 15s
    cut-off: writer

expectations:
  - nothing-lost
  - one-writer
  - no-read-goes-back
  - longest-stall: 10s
  - pages-agree
