description: A random fault every five seconds. Try --seed 2, 3, 4, and so on.

cluster:
  readers: 2

duration: 45s

workloads:
  ledger:
    clients: 3
    rate: 60
  bank:
    clients: 3
    rate: 60

faults:
  - every: 5s
    one-of:
      - kill: writer
      - kill: reader
      - freeze: writer
        for: 6s
      - kill: storage-node
        for: 8s
      - freeze: storage-node
        for: 8s
      - restart: storage-node
      - full-disk: storage-node
      - failing-disk: storage-node
      - kill: control
        for: 2s
      - kill: endpoints
      - failover: reader

expectations:
  - nothing-lost
  - one-writer
  - sums-are-conserved
  - pages-agree
