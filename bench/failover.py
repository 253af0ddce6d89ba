"""`make failover`: how long clients stall in a failover, measured with the lab's ledger and faults.

Ledger clients and a load run through the writer endpoint: pgbench (TPC-B), or on MySQL the lab's
bank. In each round the writer fails in the next way, or is switched over. A frozen writer is
resumed one second after the new writer's first commit. The stall is the longest gap between two
commits of one ledger client. Clients reconnect at once, and time out after one second, since
nothing else reveals a frozen server.

The exit code is 1 if an instance lacks an acknowledged commit, two instances acknowledged at once,
a deposed writer served a stale read, the epoch did not rise, or an old writer did not rejoin.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from itertools import cycle, islice
from pathlib import Path
from statistics import median
from typing import Any

import click

from bench import load
from bench.harness import (
    command_errors,
    dir_option,
    engine_option,
    fresh_cluster,
    fresh_mysql,
    results_option,
    write_result,
)
from bench.systems import Boreal
from boreal.concurrency.waiting import wait_until
from boreal.engines import MYSQL
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import BorealError, ProcessFailed
from boreal.local import cluster
from boreal.rpc.generated.control_pb2 import Event
from lab.deployments.local import LocalDeployment
from lab.deployments.roles import topology_of
from lab.faults.journal import UndoAction
from lab.faults.schedule import ScheduledFault
from lab.results.history import Outcome
from lab.sessions import retrying
from lab.spec.faults_spec import Action, FaultKind
from lab.workloads.bank import Bank
from lab.workloads.clients import Clients
from lab.workloads.ledger_run import LedgerRun
from lab.workloads.pgbench import Pgbench, PgbenchClients

_FAULTS = {
    "postgres-killed": FaultKind.KILL_SERVER,
    "mysql-killed": FaultKind.KILL_SERVER,
    "agent-killed": FaultKind.KILL_AGENT,
    "frozen": FaultKind.FREEZE,
    "agent-frozen": FaultKind.FREEZE_AGENT,
}
_PLANNED = "planned"
_MIXED = (
    *("{engine}-killed", "agent-killed", "frozen"),
    *("{engine}-killed", "agent-killed", "agent-frozen"),
)
_REJOIN_TIMEOUT_S = 60.0
_RESUME_AFTER_S = 1.0
_LEDGER_RATE = 200
_ACCOUNTS = 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class Round:
    """The writers, epochs and timings of one failover."""

    number: int
    kind: str
    old_writer: str
    new_writer: str
    old_epoch: int
    new_epoch: int
    noticed_s: float | None
    """The time from the fault to the control plane's FAILOVER_STARTED event."""
    took_s: float | None
    """The time from the start of the failover until the new writer served."""
    stall_s: float
    returned_s: float
    """The time from the fault, or the end of a freeze, until the old writer was a reader."""

    def __str__(self) -> str:
        noticed = "      " if self.noticed_s is None else f"{self.noticed_s:5.2f}s"
        return (
            f"{self.number:3}  {self.kind:<16} {self.old_writer:>5} → {self.new_writer:<5}  "
            f"epoch {self.old_epoch:>3} → {self.new_epoch:<3}  noticed {noticed}  "
            f"stall {self.stall_s:5.2f}s  back {self.returned_s:5.2f}s"
        )


def _await_roles(deployment: LocalDeployment) -> tuple[str, int]:
    """Wait until one instance is the writer and all others are readers; return it and its epoch."""

    def writer() -> tuple[str, int] | None:
        status = deployment.status()
        found = topology_of(status)
        if found.writer is None or len(found.readers) + 1 < len(status["compute"]):
            return None
        return found.writer, status["volume"]["epoch"]

    failure = ProcessFailed("there is no writer, or an instance did not rejoin as a reader")
    return wait_until(writer, timeout_s=_REJOIN_TIMEOUT_S, otherwise=lambda: failure, poll_s=0.05)


def run_round(deployment: LocalDeployment, ledger: LedgerRun, number: int, kind: str) -> Round:
    """Cause one failover of this kind, wait until the former writer is a reader, and return the
    timings.
    """
    old_writer, old_epoch = _await_roles(deployment)
    seen = max((event.id for event in deployment.events()), default=0)
    began_s, began_unix_s = time.monotonic(), time.time()
    if kind == _PLANNED:
        deployment.fail_over("")
    else:
        action = Action(kind=_FAULTS[kind], targets=(old_writer,), for_s=0)
        deployment.inject(ScheduledFault(at_s=0, action=action, seed=0), action.targets)
    ledger.progress(other_than=old_writer)
    undone_s = began_s
    if kind.endswith("frozen"):
        time.sleep(_RESUME_AFTER_S)
        deployment.undo({old_writer: UndoAction.RESUME})
        undone_s = time.monotonic()
    new_writer, new_epoch = _await_roles(deployment)
    first = {event.kind: event for event in reversed(deployment.events(seen))}
    started, completed = first.get(Event.FAILOVER_STARTED), first.get(Event.FAILOVER_COMPLETED)
    return Round(
        number=number,
        kind=kind,
        old_writer=old_writer,
        new_writer=new_writer,
        old_epoch=old_epoch,
        new_epoch=new_epoch,
        noticed_s=started.unix_ms / 1000 - began_unix_s if started else None,
        took_s=completed.took_ms / 1000 if completed else None,
        returned_s=time.monotonic() - undone_s,
        stall_s=ledger.longest_stall_s(began_s),
    )


def _tpcb(engine: PostgresBinaries, directory: Path, scale: int) -> Pgbench:
    script = directory / "tpcb.pgbench"
    show = (engine.tool("pgbench"), "--show-script=tpcb-like")
    builtin = subprocess.run(show, capture_output=True, text=True, check=True).stderr
    script.write_text(builtin.replace(":scale", str(scale)))
    return Pgbench(name="pgbench", options={"file": str(script)}, seed=1)


def _background_load(
    engine: PostgresBinaries | MysqlBinaries, boreal: Boreal, plan: dict[str, Any]
) -> Clients | PgbenchClients:
    """Fill the tables, and return the clients, not yet started."""
    clients, rate, scale = plan["load_clients"], plan["load_rate"], plan["scale"]
    if isinstance(engine, PostgresBinaries):
        load.fill(engine, boreal.target, scale, 120 + 60 * scale)
        tpcb = _tpcb(engine, boreal.directory, scale)
        return PgbenchClients(tpcb, boreal.dsn, clients=clients, rate=rate)
    # sysbench never leaves a frozen server.
    bank = Bank(name="bank", options={"accounts": _ACCOUNTS}, seed=1)
    retrying(boreal.dsn, bank.prepare)
    return Clients(bank, boreal.dsn, clients=clients, rate=rate)


def _measure(
    directory: Path, background: Clients | PgbenchClients, plan: dict[str, Any]
) -> dict[str, Any]:
    """Run all rounds. An error is reported as a violation, with the rounds before it."""
    deployment = LocalDeployment(cluster.load(directory))
    dsn, instances = deployment.dsn(), deployment.instance_dsns()
    ledger = LedgerRun(
        dsn, clients=plan["ledger_clients"], rate=_LEDGER_RATE, timeout_s=1, instances=instances
    )
    rounds: list[Round] = []
    with deployment.connected(), ledger:
        background.start()
        try:
            for number, kind in enumerate(plan["kinds"], start=1):
                ledger.progress()
                time.sleep(plan["pause_s"])
                rounds.append(run_round(deployment, ledger, number, kind))
                print(rounds[-1], flush=True)
            violations = ledger.violations()
        except BorealError as error:
            violations = [error.message]
        finally:
            background.stop()
    if rounds and not background.progress.get(Outcome.OK):
        violations.append("the load committed nothing, so the cluster was not under load")
    violations += [
        f"round {r.number} did not raise the epoch" for r in rounds if r.new_epoch <= r.old_epoch
    ]
    return {
        "holds": not violations,
        "stalls": _stalls(rounds),
        "rounds": [asdict(each) for each in rounds],
        "violations": violations,
        "acknowledged": len(ledger.commits),
        "looks": len(ledger.watchers.stop()),
        "failures": Counter(
            op.sqlstate or ("UnknownOutcome" if op.steps else "Unreachable") for op in ledger.errors
        ),
    }


def _stalls(rounds: Sequence[Round]) -> dict[str, dict[str, float]]:
    """Return the median and worst stall for each kind of failover, and for kills and freezes
    overall.
    """
    groups = {
        "unplanned": [each.stall_s for each in rounds if each.kind != _PLANNED],
        "kills": [each.stall_s for each in rounds if each.kind.endswith("killed")],
        "freezes": [each.stall_s for each in rounds if each.kind.endswith("frozen")],
    }
    for kind in (*_FAULTS, _PLANNED):
        groups[kind] = [each.stall_s for each in rounds if each.kind == kind]
    return {
        kind: {"rounds": len(stalls), "p50_s": median(stalls), "worst_s": max(stalls)}
        for kind, stalls in groups.items()
        if stalls
    }


def _print_summary(found: dict[str, Any]) -> None:
    for kind, each in found["stalls"].items():
        stall = f"stall p50 {each['p50_s']:.2f} s, worst {each['worst_s']:.2f} s"
        print(f"{kind:<16} {each['rounds']:3} rounds   {stall}")
    failures = ", ".join(f"{kind} ({n})" for kind, n in sorted(found["failures"].items())) or "-"
    print(f"{found['acknowledged']:,} commits acknowledged, {found['looks']:,} watcher reads")
    print(f"sessions ended with {failures}")
    for each in found["violations"]:
        print(f"VIOLATED: {each}")
    print("it holds" if found["holds"] else "it does NOT hold")


@click.command(context_settings={"show_default": True})
@click.option("--unplanned", default=20, type=click.IntRange(0), help="Rounds with a fault.")
@click.option("--planned", default=5, type=click.IntRange(0), help="Rounds with a switchover.")
@click.option(
    "--kind",
    "kinds",
    multiple=True,
    type=click.Choice(list(_FAULTS)),
    help="Faults to use in turn.  [default: all]",
)
@click.option("--readers", default=2, type=click.IntRange(1, 15))
@click.option("--scale", default=5, type=click.IntRange(1, 1000), help="pgbench's scale factor.")
@click.option("--load-clients", default=4, type=click.IntRange(1, 80), help="Clients of the load.")
@click.option("--load-rate", default=0, type=click.IntRange(0), help="Its tps; 0: unlimited.")
@click.option("--ledger-clients", default=2, type=click.IntRange(1, 40))
@click.option("--pause", "pause_s", default=2.0, help="Seconds of load before each round.")
@engine_option
@dir_option
@results_option
def main(
    unplanned: int, planned: int, kinds: Sequence[str], directory: Path, results: Path, **plan: Any
) -> None:
    """Fail over repeatedly on a temporary cluster, and write a JSON file."""
    mixed = [kind.format(engine=plan["engine"]) for kind in _MIXED]
    fresh = fresh_mysql if plan["engine"] == MYSQL else fresh_cluster
    plan["kinds"] = [*islice(cycle(kinds or mixed), unplanned), *[_PLANNED] * planned]
    options = ["--readers", str(plan["readers"])]
    with command_errors(), fresh(directory, options) as (engine, boreal, metadata):
        found = _measure(boreal.directory, _background_load(engine, boreal, plan), plan)
        path = write_result(results, "failover", {**metadata, "plan": plan, **found})
        if not found["holds"]:
            logs = shutil.copytree(boreal.directory / "logs", path.with_suffix(".logs"))
            print(f"The cluster's logs are in {logs}")
    _print_summary(found)
    print(f"Written to {path}")
    sys.exit(0 if found["holds"] else 1)


if __name__ == "__main__":
    main()
