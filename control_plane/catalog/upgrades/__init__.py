"""Minor and major version upgrades, and their rollback.

`choice` decides which build a cluster runs and which one it may get, `transitions` is the state
machine, and `driver` connects it to a cluster's reconciler. All of the state is in the cluster's
spec, so every step is one atomic write. `agents` has what differs in containers.
"""
