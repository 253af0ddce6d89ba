"""The `clone` action: clone the cluster under load, backtrack the clone, and drop it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from boreal.errors import ProcessFailed
from lab.command import boreal
from lab.history import CLONE, Operation
from lab.workloads import Workload
from lab.workloads.session import retrying


def read_back(data_dir: Path, name: str, workloads: Sequence[Workload]) -> list[Operation]:
    """Clone, and read the workloads' tables there. Drop the tables, backtrack, and read again.

    The reads are dated before the clone began, so `nothing-lost` requires them to have every write
    that was acknowledged by then. The caller drops the clone. ProcessFailed.
    """
    began_s = workloads[0].clock()
    boreal(data_dir, "clone", name)
    dsn = boreal(data_dir, "dsn", f"--cluster={name}").strip()
    reads = [retrying(dsn, each.read_state) for each in workloads]
    lsn = retrying(dsn, lambda session: session.flush_lsn())
    for each in workloads:
        retrying(dsn, each.drop)
    boreal(data_dir, "backtrack", f"--cluster={name}", f"--to={lsn}")
    reads += [retrying(dsn, each.read_state) for each in workloads]
    return [
        replace(read, asked_s=began_s, instance=name, steps=(CLONE, *read.steps[1:]))
        for read in reads
    ]


def drop(data_dir: Path, name: str) -> None:
    """Drop the clone, if it exists."""
    try:
        boreal(data_dir, "drop", name, "--yes")
    except ProcessFailed:
        if name in boreal(data_dir, "clusters"):
            raise
