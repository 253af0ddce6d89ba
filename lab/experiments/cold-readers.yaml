description: Readers with small caches answer queries on a much larger table, while it is written,
  vacuumed and failed over. No page is stale or from the future.

cluster:
  engine: postgres
  readers: 2
  cache-size: 16MB
  settings:
    shared_buffers: 2MB

duration: 40s

workloads:
  versions:
    clients: 3
    rate: 100
    options: {megabytes: 64, every-instance: true}

faults:
  - at: 10s
    kill: writer
  - at: 22s
    failover: reader
  - at: 32s
    kill: writer

expectations:
  - pages-are-current
  - redo-is-skipped: 1000
  - no-server-crashed
  - tables-are-intact
  - pages-agree
