description: The primary moves between two regions every ten seconds, as for maintenance. Nothing is
  lost.

regions:
  primary: us-west-2
  secondaries:
    us-east-2: {readers: 1}
  round-trip: 80ms

duration: 45s       # 205s gives 20 switchovers

workloads:
  ledger:           # its clients move with the primary
    clients: 4
    rate: 100
  remote:           # these stay, and the global endpoint leads them to the primary
    kind: ledger
    region: us-east-2
    rate: 10

faults:
  - every: 10s
    switchover: secondary

expectations:
  - recovery-point
  - nothing-lost
  - one-writer
  - no-read-goes-back
  - longest-stall: 5s
