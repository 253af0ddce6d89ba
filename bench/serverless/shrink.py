"""Measures how soon capacity returns to its minimum after a load, and how much memory is freed."""

from __future__ import annotations

import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from bench.harness import log
from bench.serverless.fleet import INSTANCE, TIMEOUT_S, Fleet, Measured
from boreal.errors import BadUsage, ProcessFailed
from boreal.model.capacity import CapacityRange
from lab.results.history import Outcome
from lab.sessions import connect
from lab.workloads.clients import Clients
from lab.workloads.scan import Scan

_CLIENTS = 8
_ROWS = 2000
_SETTLE_S = 10
"""The wait at the minimum capacity before memory is measured, since the cache shrinks with a
delay.
"""


def measure(
    fleet: Fleet, capacity: CapacityRange, *, megabytes: int, seconds: int
) -> dict[str, Any]:
    """Scan a table at full load on a restarted instance, then measure how capacity and memory fall.

    The scale-down delay is the default.
    """
    cluster = fleet.create("serverless", capacity)
    log(f"loading {megabytes} MB")
    scan = Scan(name="scan", options={"megabytes": megabytes, "rows": _ROWS}, seed=1)
    with closing(connect(cluster.dsn(), TIMEOUT_S)) as session:
        scan.prepare(session)
    cluster.boreal("restart", INSTANCE)

    def memory_mib(when: str) -> float:
        found = _resident_bytes(cluster) / 2**20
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


def _resident_bytes(cluster: Measured) -> int:
    """The PSS of the agent and the server, but with all of their shared memory.

    PSS misses the buffers that only ended backends had touched, although they stay allocated.
    """
    pss_kib, segments = 0, {}
    for process in cluster.usages():
        proc = Path(f"/proc/{process.pid}")
        with suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            rollup = map(str.split, (proc / "smaps_rollup").read_text().splitlines())
            pss_kib += sum(int(each[1]) for each in rollup if each[0] in {"Pss_Anon:", "Pss_File:"})
            segments.update(_shared_segments(proc))
    return 1024 * pss_kib + sum(segments.values())


def _shared_segments(proc: Path) -> dict[tuple[int, int], int]:
    """The allocated bytes of a process's shared memory, by device and inode."""
    try:
        links = [each for each in (proc / "map_files").iterdir() if _is_shared_memory(each)]
        return {(it.st_dev, it.st_ino): 512 * it.st_blocks for it in map(Path.stat, links)}
    except PermissionError:
        raise BadUsage("only root can see how much shared memory is allocated; use sudo") from None


def _is_shared_memory(link: Path) -> bool:
    return str(link.readlink()).startswith(("/dev/zero", "/dev/shm/", "/SYSV"))
