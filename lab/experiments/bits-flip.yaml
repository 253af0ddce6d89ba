description: Bits flip in the WAL, pages and bundles of a whole zone while the only instance restarts
  from storage. Other nodes serve, and the damaged ones repair themselves.

duration: 20s

workloads:
  ledger:
    clients: 2
    rate: 60
  bank:
    clients: 2
    rate: 60

faults:
  - at: 4s
    for: 12s
    flipped-bits: zone-a
  - at: 7s
    kill: writer

expectations:
  - nothing-lost
  - sums-are-conserved
  - longest-stall: 10s
  - pages-agree
  - storage-is-intact
