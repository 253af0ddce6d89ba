"""Fault-injection experiments: a file says what is done to a cluster and what must hold.

experiment  what the file says                  (pure)
history     what clients asked and were told    (pure)
workloads   clients that can prove something
checkers    what a history must obey            (pure)
faults      what is done to processes, each undone at the end
sites       where the cluster runs: on this machine, in containers
runner      brings these together
result      what came of a run                  (pure)
report      a result as one page of HTML        (pure)
"""
