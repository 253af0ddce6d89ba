"""The `clone` action: clone the cluster under load, backtrack the clone, and drop it."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from boreal.engines import POSTGRES
from boreal.errors import ProcessFailed
from lab.deployments.command import boreal
from lab.results.history import CLONE, Operation
from lab.sessions import engine_of, retrying
from lab.workloads import Workload


def read_back(data_dir: Path, name: str, workloads: Sequence[Workload]) -> list[Operation]:
    """Clone the cluster, and read the workloads' tables there before and after a backtrack.

    The tables are dropped in between. The reads are dated before the clone began, so `nothing-lost`
    requires them to have every write that was acknowledged by then. The caller drops the clone.
    Raises ProcessFailed.
    """
    began_s = workloads[0].clock()
    boreal(data_dir, "clone", name)
    dsn = boreal(data_dir, "dsn", f"--cluster={name}").strip()
    reads = [retrying(dsn, each.read_state) for each in workloads]
    lsn = _durable_lsn(data_dir, name, dsn)
    for each in workloads:
        retrying(dsn, each.drop)
    boreal(data_dir, "backtrack", f"--cluster={name}", f"--to={lsn}")
    reads += [retrying(dsn, each.read_state) for each in workloads]
    return [
        replace(read, asked_s=began_s, instance=name, steps=(CLONE, *read.steps[1:]))
        for read in reads
    ]


def _durable_lsn(data_dir: Path, name: str, dsn: str) -> str:
    """Return a durable LSN at which the idle clone has all its rows."""
    if engine_of(dsn) == POSTGRES:
        return retrying(dsn, lambda session: session.committed())
    # MySQL does not know the volume's LSNs.
    return str(
        json.loads(boreal(data_dir, "status", f"--cluster={name}", "--json"))["volume"]["vdl"]
    )


def drop(data_dir: Path, name: str) -> None:
    """Drop the clone, if it exists."""
    try:
        boreal(data_dir, "drop", name, "--yes")
    except ProcessFailed:
        if name in boreal(data_dir, "clusters"):
            raise
