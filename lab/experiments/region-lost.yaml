description: The primary region is killed under load, and the other one is promoted. The first comes
  back as a secondary, and keeps the commits that it had not sent as a snapshot.

regions:
  primary: us-west-2
  secondaries:
    us-east-2: {readers: 1}
  round-trip: 80ms

duration: 45s

workloads:
  ledger:
    clients: 4
    rate: 100

faults:
  - at: 10s
    for: 15s
    kill: primary
  - at: 12s
    region-failover: secondary

expectations:
  - recovery-point
  - longest-stall: 12s    # 2 s until the failover is asked for, and 10 s for it
  - pages-agree
