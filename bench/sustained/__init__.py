"""The main benchmark: minutes of writes on Boreal and on a stock quorum, in alternating slices.

`run` takes the `systems` through the phases of a `plan`. In each, `measurement` runs an engine's
`workloads` with the `clients`, timed by a `clock` that stops while the system is frozen. `figures`
summarizes the samples, and `report` judges and plots them. bench/README.md has the method.

After a freeze Boreal renews its lease and reconnects its readers. On both systems the load
continues once four commits have reached every reader that was at most 250 ms behind.

Throughput and latency come from a log of every transaction, including sysbench's retries. Lookups
follow a Poisson schedule, in two sessions for each reader, and lag is sampled ten times a second.
Both probes need CAP_SYS_NICE, or their own waits for a core add to the figures. An operation that
is outstanding at the end counts with its age by then.

A failover, a restart, a missing row or a client's error ends the run with exit code 1 and `"valid":
false`, and the logs are kept.
"""
