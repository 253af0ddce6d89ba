description: Four faults of any kind that overlap, by the seed. Short, for many seeds; try --seed 1-20.

cluster:
  readers: 1

duration: 14s

workloads:
  ledger:
    clients: 2
    rate: 15
  append:
    clients: 2
    rate: 15

faults:
  - at: 3s
    one-of:
      - kill: storage-node
      - kill: zone
      - freeze: storage-node
      - freeze: zone
      - restart: storage-node
      - full-disk: storage-node
      - failing-disk: storage-node
      - slow-disk: storage-node
      - lost-disk: storage-node
      - flipped-bits: storage-node
      - wrong-clock: storage-node
  - at: 4s
    one-of:
      - kill: writer
      - kill: [writer, reader]
      - freeze: writer
      - restart: writer
      - cut-off: writer
      - mute: writer
      - deaf: writer
      - failover: reader
      - kill: reader
      - deaf: reader
      - lossy-network: writer
  - at: 5s
    one-of:
      - cut-off: storage-node
      - mute: storage-node
      - deaf: storage-node
      - slow-network: zone
      - lossy-network: zone
      - kill: storage-node
  - at: 7s
    one-of:
      - {kill: control, for: 2s}
      - {freeze: control, for: 3s}
      - {cut-off: control, for: 3s}
      - kill: endpoints
      - kill: db-1
      - kill: db-2

expectations:
  - nothing-lost
  - one-writer
  - consistent
  - no-read-goes-back
  - pages-agree
