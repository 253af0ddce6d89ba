description: Three writers are killed in quick succession. Each successor has every acknowledged
  commit.

cluster:
  readers: 2

duration: 35s

workloads:
  ledger:
    clients: 4
    rate: 100

faults:
  - at: 8s
    kill: writer
  - at: 12s
    kill: writer
  - at: 16s
    kill: writer

expectations:
  - nothing-lost
  - one-writer
  - longest-stall: 20s
