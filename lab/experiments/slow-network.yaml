description: One zone has high latency, then 2 % of the writer's packets are lost.

cluster:
  readers: 1

duration: 45s

workloads:
  bank:
    clients: 4
    rate: 60

faults:
  - at: 5s
    for: 12s
    slow-network: zone
    by: 0.08s
  - at: 25s
    for: 12s
    lossy-network: writer
    percent: 2

expectations:
  - sums-are-conserved
  - longest-stall: 10s
  - pages-agree
