description: The writer and the control plane are killed together. Failover waits for the control
  plane, and no commit is lost.

cluster:
  readers: 1

duration: 30s

workloads:
  ledger:
    clients: 4
    rate: 100

faults:
  - at: 8s
    kill: writer
  - at: 8.5s
    for: 6s
    kill: control

expectations:
  - nothing-lost
  - one-writer
  - longest-stall: 20s
