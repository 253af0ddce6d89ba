"""The time from a connection attempt on a paused cluster to the answer to its first query.

The default ranges begin at 0.5 ACU, since with a minimum of 0 Boreal imitates Aurora's 15 s.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import closing
from statistics import median
from typing import Any

from bench.harness import log
from bench.serverless.fleet import TIMEOUT_S, Fleet, Measured
from boreal.concurrency.waiting import wait_until
from boreal.errors import ProcessFailed
from boreal.model.capacity import CapacityRange
from boreal.rpc.generated.catalog_pb2 import ClusterState
from lab.sessions import SqlError, connect, retrying
from lab.workloads.scan import Scan

_PAUSE_AFTER_S = 2
_PAUSED_S = 3.0
"""How long a cluster stays paused: longer than the writer's lease, as any real pause is."""
_QUERY = "select version from lab_scan where id = 1"


def measure(
    fleet: Fleet, ranges: Sequence[CapacityRange], *, megabytes: int, rounds: int
) -> dict[str, Any]:
    """Time the resume of a cluster of each capacity range, and of an unlimited one, in turns."""
    clusters = {}
    for number, capacity in enumerate((*ranges, None)):
        made = fleet.create(f"paused-{number}", capacity, _PAUSE_AFTER_S)
        scan = Scan(name="scan", options={"megabytes": megabytes}, seed=1)
        retrying(made.dsn(), scan.prepare, TIMEOUT_S)
        clusters[str(capacity or "unlimited")] = made
    times: dict[str, list[float]] = {name: [] for name in clusters}
    for _ in range(rounds):
        for each in clusters.values():
            _await_paused(each)
        time.sleep(_PAUSED_S)
        for name, each in clusters.items():
            times[name].append(_first_query_s(each))
            log(f"{name}: {times[name][-1]:.2f} s")
            _await_paused(each)  # its stop must not delay the next one's start
    summary = "; ".join(
        f"{name}: median {median(its):.2f} s, worst {max(its):.2f} s" for name, its in times.items()
    )
    return {"first_query_s": times, "summary": f"The first query after a pause. {summary}."}


def _await_paused(cluster: Measured) -> None:
    name = cluster.config.name

    def is_paused() -> bool:
        entry = cluster.call(lambda remote: remote.catalog.get(name))
        return entry.state.phase == ClusterState.PAUSED

    failure = ProcessFailed(f"{name} did not pause")
    wait_until(is_paused, timeout_s=TIMEOUT_S, otherwise=lambda: failure, poll_s=0.2)


def _first_query_s(cluster: Measured) -> float:
    dsn = cluster.dsn()
    began = time.monotonic()
    try:
        with closing(connect(dsn, TIMEOUT_S)) as session:
            session.run(_QUERY)
            return time.monotonic() - began
    except SqlError as error:
        raise ProcessFailed(f"the first query after a pause failed: {error}") from error
