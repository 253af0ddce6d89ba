description: A reader is killed, and comes back.

cluster:
  readers: 1

faults:
  - at: 2s
    kill: reader
