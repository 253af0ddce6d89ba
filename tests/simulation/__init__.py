"""A deterministic simulation of the WAL path, on the code that ships.

The control plane, six or seven log processes and the writers' shipping and recovery run unchanged
in one Python process. `seams` replaces what lies below them: the event loop and the clock (`loop`),
sockets (`network`), gRPC (`rpc`) and the durability of files (`disk`). The engine (`instance`), the
page process (`pages`) and the C threads are stand-ins.

A seed decides a `Scenario`, or `scripts` has one, which `run` plays while `invariants` watches.
Importing `seams` changes the standard library for good, so tests start `python -m tests.simulation`
as a process.
"""
