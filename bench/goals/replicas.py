"""What readers cost and how far they lag, measured alike on Boreal and on stock PostgreSQL."""

from __future__ import annotations

import time
from dataclasses import asdict
from statistics import median
from typing import Any

from bench import accounting, lag, load
from bench.goals.deployments import Deployment
from bench.goals.plan import GoalsPlan
from bench.harness import log
from bench.plan import Cell, Script
from boreal.engines.postgres.binaries import PostgresBinaries

_LOAD = Cell(script=Script.SIMPLE_UPDATE, clients=16)
_WARM_UP_S = 3
_QUIET_S = 20.0
"""The longest wait for deferred work before a measurement."""
_QUIET_CORES = 0.3
_AFTER_START_S = 5.0
LAG_RATE = 500
_SIMPLE_UPDATE = """\
\\set aid random(1, {accounts})
\\set delta random(-5000, 5000)
begin;
update pgbench_accounts set abalance = abalance + :delta where aid = :aid;
select abalance from pgbench_accounts where aid = :aid;
{beat} \\; end;
"""
"""`pgbench -N`, with the time of its commit in place of the history's row."""


def throughput(engine: PostgresBinaries, system: Deployment, plan: GoalsPlan) -> dict[str, Any]:
    """The writer's throughput with readers that have no clients, against that without readers."""
    load.run(engine, system.target, _LOAD, _WARM_UP_S, lambda: None)
    turns: list[dict[str, Any]] = []
    for number, count in plan.reader_turns(len(system.readers())):
        system.set_readers(count)
        _await_quiet(system)
        before = accounting.usages(system.trees())
        summary = load.run(engine, system.target, _LOAD, plan.seconds, lambda: None).summary
        catch_up_s = system.catch_up()
        cpu_s = accounting.spent(before, accounting.usages(system.trees()))
        log(f"{count} readers: {summary.tps:,.0f} tps, caught up after {catch_up_s:.1f} s")
        figures = {**asdict(summary), "catch_up_s": catch_up_s, "cpu_s": cpu_s}
        turns.append({"round": number, "readers": count, **figures})
    alone = {each["round"]: each["tps"] for each in turns if not each["readers"]}
    ratios = {
        str(count): [
            each["tps"] / alone[each["round"]] for each in turns if each["readers"] == count
        ]
        for count in plan.readers
    }
    return {"turns": turns, "ratios": ratios, "ratio": {n: median(ratios[n]) for n in ratios}}


def idle(_engine: PostgresBinaries, system: Deployment, plan: GoalsPlan) -> dict[str, Any]:
    """The CPU that the most readers add to an idle system, in all its processes."""
    percent = {}
    for side, count in (("without", 0), ("with", max(plan.readers))):
        system.set_readers(count)
        _await_quiet(system)
        time.sleep(min(_AFTER_START_S, plan.seconds))
        trees = system.trees()
        before, began = accounting.usages(trees), time.monotonic()
        time.sleep((3 if count else 2) * plan.seconds)
        cpu_s = accounting.spent(before, accounting.usages(trees))
        percent[side] = {kind: 100 * s / (time.monotonic() - began) for kind, s in cpu_s.items()}
        log(f"{count} idle readers: {sum(percent[side].values()):.1f} % of a core in all")
    added = sum(percent["with"].values()) - sum(percent["without"].values())
    return {"readers": max(plan.readers), "added_percent": added, "percent": percent}


def lags(engine: PostgresBinaries, system: Deployment, plan: GoalsPlan) -> dict[str, Any]:
    """The readers' lag behind `pgbench -N` at a fixed rate, by the number of readers."""
    script = _SIMPLE_UPDATE.format(accounts=100_000 * plan.scale, beat=lag.BEAT)
    found = {}
    for count in sorted(plan.readers, reverse=len(system.readers()) == max(plan.readers)):
        system.set_readers(count)
        _await_quiet(system)
        done = lag.measure(
            engine, system.target, system.readers(), script=script, rate=LAG_RATE,
            clients=_LOAD.clients, seconds=3 * plan.seconds, warm_up_s=_WARM_UP_S,
        )  # fmt: skip
        log(f"{count} readers at {done.written.tps:,.0f} commits a second: {done.overall}")
        found[str(count)] = asdict(done)
    return found


def _await_quiet(system: Deployment) -> None:
    accounting.await_idle(system.trees, cores=_QUIET_CORES, timeout_s=_QUIET_S)
