"""Benchmarks. Fault injection and checkers are in `lab`; docs/performance.md has the figures.

`python -m bench` runs `sustained`, the main comparison with the stock engines. `everyday` times
the work of tests and migrations beside one stock server. For short loads, `runner` runs a `plan` on
the `systems`, and `report` prints it. The modules `cold`, `failover`, `idle`, `joins`, `lag`,
`readers` and `soak` are commands that measure one temporary cluster (`harness`); `ingest` measures
a storage node's index.
"""
