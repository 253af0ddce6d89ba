"""The `boreal` command. `verbs/` defines the options; the other modules do the work.

A verb imports what it needs when it runs: `boreal dsn` must not wait for gRPC to load.

Start reading at `main.py`.
"""
