"""`python -m bench` and `make bench`: Boreal and stock PostgreSQL side by side."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import asdict
from datetime import UTC, datetime
from enum import StrEnum
from pathlib import Path
from typing import Any

import click
from rich.console import Console
from rich.progress import BarColumn, Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

from bench import accounting, bulk_report, machine, report
from bench.factory import make_system
from bench.goals import table
from bench.goals.plan import GoalsPlan, Part
from bench.goals.run import Findings, GoalsRun
from bench.harness import command_errors, console, dir_option, interrupts_ignored, results_option
from bench.plan import BASELINE, BULK_SYSTEMS, BulkTask, Plan, Script, SystemName
from bench.runner import BulkFailure, BulkOutcome, Failure, Outcome, Runner
from bench.systems import System
from bench.workspace import make_workspace, require_disk
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries

_MAX_CLIENTS = 80
"""PostgreSQL's default is 100 connections, and Boreal's agent needs some for itself."""
_MAX_READERS = 15
_ROWS, _ROWS_PER_CORE = 1_000_000, 250_000


class _Table(StrEnum):
    """The values of --only, besides the parts of the goals."""

    PGBENCH = "pgbench"
    BULK = "bulk"
    GOALS = "goals"
    COMMITS = "commits"
    """Those of pgbench's loads that have goals."""


_COMMIT_SYSTEMS = (SystemName.BOREAL, SystemName.TCP, SystemName.QUORUM)


def _selection(word: str) -> _Table | Part:
    known: dict[str, _Table | Part] = {each.value: each for each in (*_Table, *Part)}
    if word.lower() not in known:
        raise ValueError(f"{word!r} is not one of {', '.join(known)}")
    return known[word.lower()]


def _reader_count(word: str) -> int:
    number = int(word)
    if not 1 <= number <= _MAX_READERS:
        raise ValueError(f"{number} readers: must be from 1 to {_MAX_READERS}")
    return number


class _Choices(click.ParamType[tuple[Any, ...]]):
    """A comma-separated list, without duplicates."""

    name = "list"

    def __init__(self, kind: Callable[[str], Any]) -> None:
        self._kind = kind

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[Any, ...]:
        if isinstance(value, tuple):
            return value
        try:
            return tuple(dict.fromkeys(self._kind(word.strip()) for word in value.split(",")))
        except ValueError as error:
            self.fail(str(error), param, ctx)


def _client_count(word: str) -> int:
    number = int(word)
    if not 1 <= number <= _MAX_CLIENTS:
        raise ValueError(f"{number} clients: must be from 1 to {_MAX_CLIENTS}")
    return number


@click.command(context_settings={"show_default": True})
@click.option("--seconds", default=10, type=click.IntRange(1, 3600), help="Length of each load.")
@click.option(
    "--rounds", default=3, type=click.IntRange(1, 100), help="How often everything is measured."
)
@click.option("--scale", default=20, type=click.IntRange(1, 1000), help="pgbench's scale factor.")
@click.option(
    "--clients", default="1,16,64", type=_Choices(_client_count), help="Numbers of clients."
)
@click.option("--scripts", default="simple-update,tpcb-like,connect", type=_Choices(Script))
@click.option("--systems", default=",".join(SystemName), type=_Choices(SystemName))
@click.option(
    "--rows",
    default=min(_ROWS, _ROWS_PER_CORE * accounting.cores()),
    type=click.IntRange(1000, 100_000_000),
    help="Rows that bulk work is done on.  [default: by the machine's cores, up to a million]",
    show_default=False,
)
@click.option(
    "--goals-scale",
    default=70,
    type=click.IntRange(1, 1000),
    help="pgbench's scale factor for the goals of readers and storage; 70 is 1 GB.",
)
@click.option("--readers", default="2,15", type=_Choices(_reader_count), help="Numbers of readers.")
@click.option(
    "--only",
    default="pgbench,bulk,goals",
    type=_Choices(_selection),
    help="The tables: `pgbench` for its loads; `bulk` for everyday bulk work (COPY, CREATE INDEX, "
    "VACUUM, ...), for which only --rows, --rounds and --systems count; `goals`, or of its parts "
    f"{', '.join((_Table.COMMITS, *Part))}.",
)
@dir_option
@results_option
def main(
    *,
    seconds: int,
    rounds: int,
    scale: int,
    clients: tuple[int, ...],
    scripts: tuple[Script, ...],
    systems: tuple[SystemName, ...],
    rows: int,
    goals_scale: int,
    readers: tuple[int, ...],
    only: tuple[_Table | Part, ...],
    directory: Path,
    results: Path,
) -> None:
    """Compare Boreal with stock PostgreSQL, with and without a quorum, side by side.

    Prints tables for pgbench, for bulk operations, and for the goals of readers and storage. Writes
    every figure to a JSON file as it goes. Removes everything else, also when interrupted.
    """
    wanted = {*only, *((_Table.COMMITS, *Part) if _Table.GOALS in only else ())}
    goals = GoalsPlan(
        parts=tuple(part for part in Part if part in wanted and SystemName.BOREAL in systems),
        scale=goals_scale,
        readers=tuple(sorted(readers)),
        seconds=seconds,
        rounds=rounds,
        stock=bool({SystemName.QUORUM, SystemName.ALONE} & {*systems}),
    )
    if _Table.PGBENCH not in wanted:
        scripts = (Script.SIMPLE_UPDATE,) if _Table.COMMITS in wanted else ()
        needed = (
            *(_COMMIT_SYSTEMS if scripts else ()),
            *(BULK_SYSTEMS if _Table.BULK in wanted else ()),
        )
        systems = tuple(name for name in systems if name in needed)
    if not systems and not goals.parts:
        raise click.UsageError(
            f"--systems has none that --only measures: bulk work is done on "
            f"{', '.join(BULK_SYSTEMS)} only, and the goals need {SystemName.BOREAL}"
        )
    plan = Plan(
        scripts=scripts,
        clients=clients,
        systems=systems,
        scale=scale,
        seconds=seconds,
        rounds=rounds,
        chores=tuple(BulkTask) if _Table.BULK in wanted else (),
        rows=rows,
    )
    with command_errors():
        require_disk(directory)
        bench = _Bench(plan, goals, directory, results)
        try:
            bench.run()
        finally:
            bench.print()
    sys.exit(1 if bench.failed else 0)


class _Bench:
    """A run, with what it has measured so far."""

    def __init__(self, plan: Plan, goals: GoalsPlan, directory: Path, results: Path) -> None:
        self._plan, self._goals, self._directory = plan, goals, directory
        date = datetime.now(UTC)
        self._path = results / f"{date:%Y%m%d-%H%M%S}.json"
        self._metadata: dict[str, object] = {
            "date": date.isoformat(timespec="seconds"),
            "plan": asdict(plan),
            "goals_plan": asdict(goals),
            "baseline": BASELINE,
            "machine": machine.describe_machine(directory),
            "systems": {},
        }
        self._loads: list[Outcome] = []
        self._chores: list[BulkOutcome] = []
        self._titles: dict[SystemName, str] = {}
        self._findings = Findings(self._save)

    @property
    def failed(self) -> bool:
        """Whether any measurement failed."""
        outcomes = (*self._loads, *self._chores)
        failures = (isinstance(each, Failure | BulkFailure) for each in outcomes)
        return bool(self._findings.failures) or any(failures)

    def run(self) -> None:
        """Measure everything."""
        with make_workspace(self._directory) as workspace:
            engine = find_binaries(workspace)
            self._metadata["versions"] = machine.describe_versions(engine)
            if self._plan.systems:
                self._findings.attempt("side by side", lambda: self._side_by_side(engine))
            GoalsRun(self._goals, engine, self._directory, self._findings).run()

    def _side_by_side(self, engine: PostgresBinaries) -> None:
        plan = self._plan
        with make_workspace(self._directory) as workspace, _display() as display:
            display.log(
                f"{plan.rounds} × ({len(plan.cells)} loads × {len(plan.systems)} systems × "
                f"{plan.seconds} s + {len(plan.chores)} tasks × {len(plan.bulk_systems)} systems): "
                f"about {plan.estimate_s() / 60:.0f} minutes, in {workspace}"
            )
            with _started(plan, engine, workspace, display) as systems:
                self._titles = {name: system.title for name, system in systems.items()}
                runner = Runner(plan, systems, engine, display.show)
                self._metadata["systems"] = {name: asdict(runner.prepare(name)) for name in systems}
                for outcome in runner.measurements():
                    display.log(report.line(outcome))
                    self._loads.append(outcome)
                    self._save()
                for done in runner.chores():
                    display.log(bulk_report.line(done))
                    self._chores.append(done)
                    self._save()

    def _save(self) -> None:
        rows = table.rows(self._findings.figures, self._loads)
        content = {
            **self._metadata,
            "bulk": bulk_report.records(self._chores),
            "goals": self._findings.figures,
            "goals_table": [{**asdict(row), "verdict": row.verdict} for row in rows],
            "failures": self._findings.failures,
        }
        report.write_json(report.as_json(self._loads, content), self._path)

    def print(self) -> None:
        """Print the tables of what was measured."""
        output = console()
        if self._loads:
            _print_loads(output, self._loads, self._titles)
        if self._chores:
            _print_bulk(output, self._chores, self._titles, self._plan.rows)
        if rows := table.rows(self._findings.figures, self._loads):
            output.print(table.goals_table(rows))
        for what, reason in self._findings.failures.items():
            print(f"FAILED {what}: {reason}")
        if self._path.exists():
            print(f"Written to {self._path}")


def _print_loads(
    console: Console, outcomes: list[Outcome], titles: Mapping[SystemName, str]
) -> None:
    console.print(report.load_table(outcomes, titles), report.cpu_table(outcomes, titles))
    for note in report.notes(outcomes, titles):
        console.print(note, highlight=False)


def _print_bulk(
    console: Console, outcomes: list[BulkOutcome], titles: Mapping[SystemName, str], rows: int
) -> None:
    console.print(bulk_report.bulk_table(outcomes, rows))
    for note in bulk_report.notes(outcomes, titles):
        console.print(note, highlight=False)


@contextlib.contextmanager
def _started(
    plan: Plan, engine: PostgresBinaries, workspace: Path, display: _Display
) -> Iterator[Mapping[SystemName, System]]:
    """Start all systems, and stop them afterwards in any case."""
    systems: dict[SystemName, System] = {}
    try:
        for name in plan.systems:
            display.show(f"{name}: starting", 0)
            systems[name] = make_system(name, engine, workspace / name, systems)
            systems[name].start()
        yield systems
    finally:
        display.show("stopping", 0)
        # The stack stops the others even if one stop fails.
        with interrupts_ignored(), contextlib.ExitStack() as stops:
            for system in systems.values():
                stops.callback(system.stop)


class _Display:
    """Progress on standard error: a bar for the current step, a line for each result."""

    def __init__(self, progress: Progress) -> None:
        self._progress = progress
        self._task = progress.add_task("", total=1)

    def show(self, text: str, part: float) -> None:
        """Show the current step and its progress, from 0 to 1."""
        self._progress.update(self._task, description=text, completed=part)

    def log(self, text: str) -> None:
        """Print a line."""
        self._progress.console.print(text, highlight=False, soft_wrap=True)


@contextlib.contextmanager
def _display() -> Iterator[_Display]:
    columns = (SpinnerColumn(), TextColumn("{task.description}"), BarColumn(), TimeElapsedColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as progress:
        yield _Display(progress)


if __name__ == "__main__":
    main()
