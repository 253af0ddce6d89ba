description: A zone and one more storage node die, so MySQL's commits wait. Its writer then loses its
  directory. Once the nodes are back, no commit is lost.

cluster: {engine: mysql}

duration: 12s

workloads:
  ledger: {clients: 4, rate: 100, options: {cancel-commits: true}}
  bank: {clients: 2, rate: 50}

faults:
  - at: 2s
    for: 4s
    kill: [zone, storage-node]
  - at: 5s
    lost-disk: db-1

expectations:
  - nothing-lost
  - one-writer
  - no-read-goes-back
  - sums-are-conserved
  - longest-stall: 30s
  - pages-agree
