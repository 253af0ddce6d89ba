description: Readers with small caches are frozen again and again, and answer queries while they
  catch up. No page is stale or from the future.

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
    rate: 150
    options: {megabytes: 64, every-instance: true}

faults:
  - every: 4s
    one-of:
      - freeze-server: reader
        for: 1500ms
      - freeze-agent: reader
        for: 1s
  - at: 18s
    restart: reader
  - at: 30s
    kill: writer

expectations:
  - pages-are-current
  - redo-is-skipped: 1000
  - no-server-crashed
  - tables-are-intact
  - pages-agree
