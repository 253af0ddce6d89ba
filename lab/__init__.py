"""Fault-injection experiments: a YAML file names workloads, faults and expectations.

`runner` runs an `experiment` on one of the `deployments`. The `workloads` record a `history` while
`faults` are injected; the `checkers` turn it into a `result`, which `report` renders.
"""
