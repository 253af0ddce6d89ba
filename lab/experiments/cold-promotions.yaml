description: Readers that never had a query, and so hold few pages, are promoted in turns. Each new
  writer reads every acknowledged commit.

cluster:
  engine: postgres
  readers: 2
  cache-size: 16MB
  settings:
    shared_buffers: 2MB

duration: 40s

workloads:
  versions:
    clients: 4
    rate: 200
    options: {megabytes: 64}

faults:
  - every: 7s
    one-of:
      - kill: writer
      - kill-server: writer
      - failover: reader

expectations:
  - pages-are-current
  - redo-is-skipped: 1000
  - no-server-crashed
  - tables-are-intact
  - pages-agree
