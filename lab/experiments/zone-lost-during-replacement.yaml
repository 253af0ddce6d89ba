description: A zone goes away while a new storage node copies, and commits go on. Another goes away
  while that node joins, and commits may wait for the zone to return. None is lost.

duration: 50s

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
  - at: 3s
    while: copying
    for: 8s
    kill: zone-b
  - at: 3s
    while: joining
    for: 5s
    kill: zone-c

expectations:
  - nothing-lost
  - no-read-goes-back
  - sums-are-conserved
  - longest-stall: 20s
  - whole-again: 90s
  - pages-agree
