description: The link between two regions is cut, and the secondary is promoted. Both write, until
  rds.global_db_rpo blocks the former primary. It loses no more than that, and rejoins.

cluster:
  settings:
    rds.global_db_rpo: 10

regions:
  primary: us-west-2
  secondaries:
    us-east-2: {readers: 1}
  round-trip: 80ms

duration: 45s

workloads:
  west:
    kind: ledger
    region: us-west-2
    clients: 2
    rate: 50
  east:
    kind: ledger
    region: us-east-2
    clients: 2
    rate: 50

faults:
  - at: 8s
    for: 20s
    cut-off: primary
  - at: 10s
    region-failover: secondary

expectations:
  - recovery-point
  - longest-stall: 10s
  - pages-agree
