description: First the writer's messages do not reach the control plane, then nothing reaches one
  zone.

cluster:
  readers: 1

duration: 45s

workloads:
  ledger:
    clients: 4
    rate: 100

faults:
  - at: 5s
    for: 10s
    mute: writer
    towards: control
  - at: 25s
    for: 10s
    deaf: zone

expectations:
  - nothing-lost
  - one-writer
  - no-read-goes-back
  - longest-stall: 10s
  - pages-agree
