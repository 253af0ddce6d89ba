description: One storage node loses its files while another has a wrong clock. The lost copy is
  rebuilt from the others.

duration: 40s

workloads:
  ledger:
    clients: 4
    rate: 100

faults:
  - at: 3s
    for: 20s
    wrong-clock: sn-3
  - at: 8s
    for: 3s
    lost-disk: sn-6

expectations:
  - nothing-lost
  - longest-stall: 5s
  - whole-again: 60s
  - pages-agree
