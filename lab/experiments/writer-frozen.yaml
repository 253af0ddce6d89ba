description: The writer hangs for 12 seconds. A reader is promoted, and no client gets a stale read.

cluster:
  readers: 1

duration: 30s

workloads:
  register:
    clients: 4
    rate: 100
  ledger:
    clients: 2
    rate: 50

faults:
  - at: 8s
    for: 12s
    freeze: writer

expectations:
  - nothing-lost
  - no-read-goes-back
  - one-writer
  - longest-stall: 20s
