description: A storage node is replaced by a new one under load. So is a second one, whose
  replacement is killed while it copies. Commits go on.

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
  - at: 3s
    replace: zone-a
  - at: 20s
    replace: zone-b
  - at: 20s
    while: copying
    for: 2s
    kill: new-node

expectations:
  - nothing-lost
  - no-read-goes-back
  - sums-are-conserved
  - no-session-dropped
  - longest-stall: 5s
  - whole-again: 90s
  - pages-agree
