description: A planned failover makes the reader the writer.

cluster:
  readers: 1

faults:
  - at: 2s
    failover: reader
