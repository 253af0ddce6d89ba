description: The writer is killed, and its sessions are closed. A reader takes over.

cluster:
  readers: 1

faults:
  - at: 2s
    kill: writer
