description: A switchover every seven seconds, as for maintenance. The sum of all accounts stays
  constant.

cluster:
  readers: 1

duration: 30s

workloads:
  bank:
    clients: 6
    rate: 150

faults:
  - every: 7s
    failover: reader

expectations:
  - sums-are-conserved
  - longest-stall: 10s
