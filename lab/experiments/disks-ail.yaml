description: One storage node's disk is full, then another's fails, then a zone's are slow. Four of
  six suffice, so clients notice little.

duration: 40s

workloads:
  ledger:
    clients: 4
    rate: 100

faults:
  - at: 3s
    for: 6s
    full-disk: storage-node
  - at: 15s
    for: 6s
    failing-disk: storage-node
  - at: 27s
    for: 8s
    slow-disk: zone

expectations:
  - nothing-lost
  - longest-stall: 5s
  - pages-agree
