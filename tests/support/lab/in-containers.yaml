description: Each kind of fault that needs no supervisor, once.
cluster: {readers: 1}
duration: 20s
workloads:
  ledger: {clients: 2, rate: 40}
faults:
  - {at: 1s, failover: reader}
  - {at: 5s, for: 3s, freeze: storage-node}
  - {at: 9s, restart: storage-node}
  - {at: 12s, for: 2s, kill: writer}
expectations:
  - nothing-lost
  - one-writer
  - pages-agree
