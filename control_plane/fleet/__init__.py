"""The fleet of storage nodes: who they are, which of them hold a volume, and how that changes.

`identity`, `placement`, `changes` and `replacement` are pure. `registry` is the durable state,
`nodes` adds the heartbeats, and `driver` carries out the decisions. See docs/internals/fleet.md.
"""
