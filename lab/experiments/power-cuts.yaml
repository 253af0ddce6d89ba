description: The whole fleet loses power 30 times, amid backup and garbage collection. Each time
  `boreal up` suffices, and no commit is lost.

cluster:
  history-size: 1MB

duration: 91s             # without the time that the starts take

workloads:
  ledger: {clients: 4, rate: 200}
  scan: {clients: 1, rate: 200, options: {megabytes: 4}}
  ddl: {clients: 1, rate: 5}

faults:
  - every: 3s
    power-cut: fleet

expectations:
  - nothing-lost
  - no-read-goes-back
  - scans-are-complete
  - ddl-is-atomic
  - backup-restores
  - tables-are-intact
  - pages-agree
  - storage-is-intact
