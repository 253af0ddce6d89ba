"""Global Database in the control plane (docs/internals/regions.md).

`records` and `transitions` are the pure core. `member` commits a cluster's transitions, `members`
runs that for the fleet, `exchange` spreads records, and `links` reaches the other regions.
`directory` and `role_changes` carry out calls, which `service` takes from clients and from regions.
"""
