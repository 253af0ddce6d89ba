description: Every four seconds the network or a process fails, by the seed. Try --seed 2, 3, 4, and so on.

cluster:
  readers: 2

duration: 45s

workloads:
  ledger:
    clients: 3
    rate: 60
    options: {cancel-commits: true}
  append:
    clients: 3
    rate: 60

faults:
  - every: 4s
    one-of:
      - cut-off: writer
        for: 5s
      - cut-off: storage-node
        for: 8s
      - cut-off: control
        for: 4s
      - mute: writer
        for: 5s
      - deaf: writer
        for: 5s
      - mute: storage-node
        for: 8s
      - deaf: reader
        for: 6s
      - cut-off: writer
        towards: zone
        for: 6s
      - slow-network: zone
        by: 0.05s
      - lossy-network: writer
        percent: 2
      - kill: writer
      - kill: storage-node
        for: 6s
      - failover: reader

expectations:
  - nothing-lost
  - one-writer
  - consistent
  - no-read-goes-back
  - pages-agree
