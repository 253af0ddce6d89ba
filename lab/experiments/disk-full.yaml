description: The disk of the whole fleet is full for 20 seconds. Reads go on, writes return with the
  space, and no commit is lost.

duration: 10s             # without the time that the disk is full

workloads:
  ledger: {clients: 6, rate: 200}

faults:
  - at: 3s
    for: 20s
    full-disk: fleet

expectations:
  - nothing-lost
  - no-read-goes-back
  - longest-stall: 15s
  - backup-restores
  - pages-agree
  - storage-is-intact
