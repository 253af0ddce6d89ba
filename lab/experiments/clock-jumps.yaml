description: The clock of the whole fleet is 30 days ahead for a while, and then an hour behind.
  Clients notice nothing, and the backup keeps its restore window.

cluster:
  readers: 1

duration: 30s

workloads:
  ledger: {clients: 4, rate: 100}

faults:
  - at: 3s
    for: 8s
    wrong-clock: fleet
    ahead: 30d
  - at: 16s
    for: 8s
    wrong-clock: fleet
    behind: 1h

expectations:
  - nothing-lost
  - no-failover
  - longest-stall: 3s
  - backup-restores
