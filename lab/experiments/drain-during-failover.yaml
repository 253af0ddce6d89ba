description: A storage node is drained to a spare. The writer is switched over while the spare
  copies, and the new writer is killed while the members change.

cluster:
  readers: 1

duration: 45s

workloads:
  ledger:
    clients: 4
    rate: 100
  bank:
    clients: 2
    rate: 50

faults:
  - at: 1s
    add-node: zone
  - at: 5s
    drain: storage-node
  - at: 5s
    while: copying
    failover: reader
  - at: 5s
    while: joining
    kill: writer

expectations:
  - nothing-lost
  - one-writer
  - no-read-goes-back
  - sums-are-conserved
  - longest-stall: 20s
  - whole-again: 90s
  - pages-agree
