description: The control plane runs for only 20 ms in every 300. The writer stays, and clients notice
  nothing.

cluster:
  readers: 1

duration: 60s

workloads:
  ledger: {clients: 4, rate: 100}

faults:
  - at: 2s
    for: 55s
    slow-process: control
    stopped: 280ms
    running: 20ms

expectations:
  - nothing-lost
  - no-failover
  - longest-stall: 3s
