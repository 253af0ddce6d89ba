"""sysbench on Boreal and on the stock baseline, in turns within one run.

Both have the same MySQL, buffer pool and instrumentation, and clients connect by TCP without TLS.
After each turn the system finishes its deferred work, so that it does not slow the next one down.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from itertools import product
from statistics import median
from typing import Any

from bench.harness import drain, log
from bench.load import Target
from bench.mysql import sysbench
from bench.mysql.stock import REPLICA_SETTINGS, SOURCE_SETTINGS, SemiSynchronous
from bench.systems import Boreal
from boreal.engines.mysql.binaries import MysqlBinaries
from lab.sessions import retrying

BOREAL, SYNCED, UNSYNCED = "boreal", "stock-quorum", "stock-quorum-unsynced"
_SYSTEMS = (BOREAL, SYNCED, UNSYNCED)
_MATCHED = (
    "innodb_buffer_pool_size",
    "innodb_log_writer_threads",
    "innodb_redo_log_capacity",
)
"""The baseline takes these settings from Boreal, so that only the storage differs."""
_WARM_UP_S = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The parameters of a comparison."""

    tables: sysbench.Tables
    clients: Sequence[int]
    seconds: int
    rounds: int


def measure(engine: MysqlBinaries, boreal: Boreal, plan: Plan) -> dict[str, Any]:
    """Load both systems, and run all rounds."""
    question = f"select {', '.join(f'@@{name}' for name in _MATCHED)}"
    (values,) = retrying(boreal.dsn, lambda session: session.run(question))
    matched = dict(zip(_MATCHED, map(str, values), strict=True))
    matched["performance_schema"] = "0"  # Boreal's collects nothing by default
    stock = SemiSynchronous(engine, boreal.directory.with_name("stock"), matched)
    try:
        log("starting stock MySQL with six replicas")
        stock.start()
        for name in (BOREAL, UNSYNCED):
            log(f"loading {name}")
            with _turn(name, boreal, stock) as target:
                sysbench.fill(target, plan.tables)
                sysbench.run(target, plan.tables, clients=max(plan.clients), seconds=_WARM_UP_S)
        boreal.settle()
        runs = list(_runs(boreal, stock, plan))
    finally:
        stock.stop()
    return {
        "plan": asdict(plan),
        "settings": {"both": matched, "source": SOURCE_SETTINGS, "replicas": REPLICA_SETTINGS},
        "runs": runs,
    }


def _runs(boreal: Boreal, stock: SemiSynchronous, plan: Plan) -> Iterator[dict[str, Any]]:
    for number, clients in product(range(plan.rounds), plan.clients):
        first = number % len(_SYSTEMS)  # no system always follows the same one
        for name in (*_SYSTEMS[first:], *_SYSTEMS[:first]):
            with _turn(name, boreal, stock) as target:
                done = sysbench.run(target, plan.tables, clients=clients, seconds=plan.seconds)
            log(f"round {number + 1}, {clients} clients, {name}: {done.tps:,.0f} tps")
            yield {"round": number + 1, "clients": clients, "system": name, **asdict(done)}


@contextmanager
def _turn(name: str, boreal: Boreal, stock: SemiSynchronous) -> Iterator[Target]:
    if name == BOREAL:
        yield boreal.target
        drain(boreal)
        return
    stock.sync_relay_logs(synced=name == SYNCED)
    boreal.pause()
    try:
        yield stock.target
        stock.settle()
    finally:
        boreal.resume()


def summary(runs: Sequence[dict[str, Any]]) -> Iterator[str]:
    """The medians of the rounds, and Boreal's speed as a multiple of each baseline's."""
    for clients in sorted({run["clients"] for run in runs}):
        yield f"oltp_write_only, {clients} clients"
        own = {
            name: [run for run in runs if (run["system"], run["clients"]) == (name, clients)]
            for name in _SYSTEMS
        }
        for name, rounds in own.items():
            tps, p95_ms = (median(run[key] for run in rounds) for key in ("tps", "latency_p95_ms"))
            ratios = [a["tps"] / b["tps"] for a, b in zip(own[BOREAL], rounds, strict=True)]
            ratio = f"   Boreal {median(ratios):.2f} x ({min(ratios):.2f} to {max(ratios):.2f})"
            yield f"  {name:<22}{tps:8,.0f} tps   p95 {p95_ms:7.1f} ms{ratio * (name != BOREAL)}"
