"""After a load: the time until the capacity is back at its minimum, and the memory given back."""

from __future__ import annotations

import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import psutil

from bench.harness import log
from bench.serverless.fleet import INSTANCE, TIMEOUT_S, Fleet, Measured
from boreal.capacity import CapacityRange
from boreal.errors import ProcessFailed
from lab.history import Outcome
from lab.sessions import connect
from lab.workloads.clients import Clients
from lab.workloads.scan import Scan

_CLIENTS = 8
_ROWS = 2000
_SETTLE_S = 10
"""At the minimum, before memory is measured: the cache follows the capacity with a delay."""


def measure(
    fleet: Fleet, capacity: CapacityRange, *, megabytes: int, seconds: int
) -> dict[str, Any]:
    """Scan a table at full load, from a restarted instance. The scale-down delay is the default."""
    others_bytes = psutil.virtual_memory().shared
    cluster = fleet.create("serverless", capacity)
    log(f"loading {megabytes} MB")
    scan = Scan(name="scan", options={"megabytes": megabytes, "rows": _ROWS}, seed=1)
    with closing(connect(cluster.dsn(), TIMEOUT_S)) as session:
        scan.prepare(session)
    fleet.first.settle("serverless")
    cluster.boreal("restart", INSTANCE)

    def memory_mib(when: str) -> float:
        found = (_unshared_bytes(cluster) + psutil.virtual_memory().shared - others_bytes) / 2**20
        log(f"{when}: {cluster.acu():g} ACUs, {found:,.0f} MiB")
        return found

    time.sleep(_SETTLE_S)
    cluster.await_minimum(capacity)
    before_mib = memory_mib("before")
    clients = Clients(scan, cluster.dsn(), clients=_CLIENTS, rate=None, timeout_s=TIMEOUT_S)
    clients.start()
    try:
        time.sleep(seconds)
        peak_acu, peak_mib = cluster.acu(), memory_mib("under load")
    finally:
        history = clients.stop()
    ended = time.monotonic()
    if errors := [each.error for each in history if each.outcome is not Outcome.OK]:
        raise ProcessFailed(f"{len(errors)} scans failed: {errors[0]}")
    cluster.await_minimum(capacity)
    back_s = time.monotonic() - ended
    time.sleep(_SETTLE_S)
    after_mib = memory_mib("afterwards")
    share = (peak_mib - after_mib) / (peak_mib - before_mib)
    return {
        "peak_acu": peak_acu,
        "back_at_minimum_s": back_s,
        "memory_mib": {"before": before_mib, "peak": peak_mib, "after": after_mib},
        "share_given_back": share,
        "summary": f"From {peak_acu:g} ACUs to the minimum in {back_s:.0f} s. Memory went from "
        f"{before_mib:,.0f} to {peak_mib:,.0f} to {after_mib:,.0f} MiB: {share:.0%} of the gain "
        "was given back.",
    }


def _unshared_bytes(cluster: Measured) -> int:
    """The PSS of the agent and the server, without shared memory.

    PSS misses the shared buffers that only ended backends had touched, although they stay
    allocated. So shared memory is taken from the machine's total instead.
    """
    total_kib = 0
    for process in cluster.usages():
        with suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            lines = Path(f"/proc/{process.pid}/smaps_rollup").read_text().splitlines()
            total_kib += sum(
                int(line.split()[1]) for line in lines if line.startswith(("Pss_Anon", "Pss_File"))
            )
    return 1024 * total_kib
