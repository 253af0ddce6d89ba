"""The time to start and to clone a large database, beside an almost empty one of the same fleet.

Each time runs from the start of the command to the first primary-key lookup. Before a start the
instance is stopped and its directory deleted, so it has nothing but the volume.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator, Sequence
from statistics import median
from typing import Any

from bench.harness import log
from bench.load import Target
from bench.mysql import sysbench
from bench.systems import Boreal
from boreal.engines import MYSQL
from boreal.errors import ProcessFailed
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses
from lab.sessions import retrying

_EMPTY, _LARGE, _CLONE = "empty", "large", "clone"
_TABLES = 4
_SIZE = (
    "select sum(file_size) from information_schema.innodb_tablespaces where name like '%/sbtest%'"
)


def measure(boreal: Boreal, *, mib: int, rounds: int) -> dict[str, Any]:
    """Create an empty and a large cluster, and time their starts and clones in turns."""
    rows = {_EMPTY: 1, _LARGE: mib * 2**20 // sysbench.ROW_BYTES // _TABLES}
    for name, count in rows.items():
        log(f"loading {_TABLES * count:,} rows into the cluster {name}")
        boreal.create(name, MYSQL, "--pause-after=0")
        target = Target.parse(_config(boreal, name).dsn)
        sysbench.fill(target, sysbench.Tables(count=_TABLES, rows=count))
    ((size,),) = retrying(_config(boreal, _LARGE).dsn, lambda session: session.run(_SIZE))
    log("waiting for the pages to be materialized")
    settle_s = boreal.settle(_LARGE)
    runs = []
    for _ in range(rounds):
        for what, timed in (("start", _start_s), ("clone", _clone_s)):
            for name in rows:
                runs.append({"what": what, "database": name, "took_s": timed(boreal, name)})
                log(f"{what} of {name}: {runs[-1]['took_s']:.2f} s")
    return {"database_bytes": int(size), "settle_s": settle_s, "runs": runs}


def _config(boreal: Boreal, name: str) -> ClusterConfig:
    return cluster.load(cluster.directory_of(boreal.directory, name))


def _start_s(boreal: Boreal, name: str) -> float:
    config = _config(boreal, name)
    (instance,) = config.instance_names
    LocalProcesses(config.data_dir).stop(instance)
    shutil.rmtree(config.data_dir / instance)
    began = time.monotonic()
    boreal.command("restart", f"--cluster={name}", instance)
    _look_up(config)
    return time.monotonic() - began


def _clone_s(boreal: Boreal, name: str) -> float:
    began = time.monotonic()
    boreal.command("clone", _CLONE, f"--from={name}")
    _look_up(_config(boreal, _CLONE))
    took_s = time.monotonic() - began
    boreal.command("drop", _CLONE, "--yes")
    return took_s


def _look_up(config: ClusterConfig) -> None:
    if not retrying(config.dsn, lambda session: session.run("select k from sbtest1 where id = 1")):
        raise ProcessFailed(f"the cluster {config.name} lacks a row")


def summary(database_bytes: int, runs: Sequence[dict[str, Any]]) -> Iterator[str]:
    """Yield a line each for start and clone, with the median times of the empty and the large
    cluster.
    """
    for what in ("start", "clone"):
        empty_s, large_s = (
            median(run["took_s"] for run in runs if (run["what"], run["database"]) == (what, name))
            for name in (_EMPTY, _LARGE)
        )
        yield (
            f"{what}: {empty_s:.2f} s if empty, {large_s:.2f} s with "
            f"{database_bytes / 2**20:,.0f} MiB ({large_s / empty_s:.2f} x)"
        )
