"""Fault-injection experiments: a YAML file names workloads, faults and expectations.

`spec` parses the file, and `running` runs it on one of the `deployments`. The `workloads` use
`sessions` or a user's `application`, and record a history while `faults` are injected. The
`checkers` turn that into `results`, which `report` renders. `rehearse` is `boreal rehearse`.
"""
