description: A whole zone dies, with the writer in it. A reader elsewhere takes over.

cluster:
  readers: 1

duration: 30s

workloads:
  ledger:
    clients: 4
    rate: 100
  bank:
    clients: 2
    rate: 50

faults:
  - at: 8s
    for: 12s
    kill: writers-zone

expectations:
  - nothing-lost
  - one-writer
  - sums-are-conserved
  - longest-stall: 15s
