description: The load on a serverless instance rises, stays and falls. Its capacity follows, and no
  session is dropped.

cluster:
  capacity: 0.5:16
  settings:
    boreal.scale_down_delay: 10

duration: 2m

workloads:
  scan:
    clients: 8
    rate: {0s: 2, 10s: 2, 35s: 200, 70s: 200, 80s: 2}
    options: {megabytes: 100, rows: 2000}
  ledger:
    clients: 2
    rate: 10

expectations:
  - no-session-dropped
  - capacity-scales
  - no-oscillation
  - scans-are-complete
  - nothing-lost
  - tables-are-intact
  - pages-agree
