"""The catalog: the desired state of every cluster, and the reconciler that establishes it.

`store` keeps the specs, `validation` checks changes to them, `plan` decides which instances run,
`reconciler` drives the runtime, `status` reports the result, and `service` is the gRPC API.
"""
