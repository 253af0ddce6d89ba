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
from bench.harness import command_errors, dir_option, ignore_interrupts, results_option
from bench.plan import BASELINE, BULK_SYSTEMS, BulkTask, Plan, Script, SystemName
from bench.runner import BulkFailure, BulkOutcome, Failure, Outcome, Runner
from bench.systems import System
from bench.workspace import make_workspace, require_disk
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries

_FILE_COLUMNS = 220
"""The tables' width when standard output is not a terminal."""
_MAX_CLIENTS = 80
"""PostgreSQL's default is 100 connections, and Boreal's agent needs some for itself."""
_ROWS, _ROWS_PER_CORE = 1_000_000, 250_000


class _Table(StrEnum):
    """The values of --only."""

    PGBENCH = "pgbench"
    BULK = "bulk"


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
    "--only",
    type=click.Choice(_Table, case_sensitive=False),
    help="Just one of the two tables: pgbench's loads, or everyday bulk work (COPY, CREATE INDEX, "
    "VACUUM, ...), for which only --rows, --rounds and --systems count.",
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
    only: _Table | None,
    directory: Path,
    results: Path,
) -> None:
    """Compare Boreal with stock PostgreSQL, with and without a quorum, side by side.

    Prints tables for pgbench and for bulk operations, and writes every figure to a JSON file.
    Removes everything else, also when interrupted.
    """
    if only is _Table.BULK:
        scripts = ()
        systems = tuple(name for name in systems if name in BULK_SYSTEMS)
    if not systems:
        raise click.UsageError(f"bulk work is done on {', '.join(BULK_SYSTEMS)} only")
    plan = Plan(
        scripts=scripts,
        clients=clients,
        systems=systems,
        scale=scale,
        seconds=seconds,
        rounds=rounds,
        chores=() if only is _Table.PGBENCH else tuple(BulkTask),
        rows=rows,
    )
    with command_errors():
        failed = _bench(plan, directory, results)
    sys.exit(1 if failed else 0)


def _bench(plan: Plan, directory: Path, results: Path) -> bool:
    """Run the plan, then print and write the report. True if any measurement failed."""
    require_disk(directory)
    date = datetime.now(UTC)
    metadata: dict[str, object] = {
        "date": date.isoformat(timespec="seconds"),
        "plan": asdict(plan),
        "baseline": BASELINE,
        "machine": machine.describe_machine(directory),
    }
    with make_workspace(directory) as workspace, _display() as display:
        display.log(
            f"{plan.rounds} × ({len(plan.cells)} loads × {len(plan.systems)} systems × "
            f"{plan.seconds} s + {len(plan.chores)} tasks × {len(plan.bulk_systems)} systems): "
            f"about {plan.estimate_s() / 60:.0f} minutes, in {workspace}"
        )
        engine = find_binaries(workspace)
        metadata["versions"] = machine.describe_versions(engine)
        with _started(plan, engine, workspace, display) as systems:
            runner = Runner(plan, systems, engine, display.show)
            metadata["systems"] = {name: asdict(runner.prepare(name)) for name in plan.systems}
            loads, chores = _measure(runner, display)
            titles = {name: system.title for name, system in systems.items()}
            path = results / f"{date:%Y%m%d-%H%M%S}.json"
            metadata["bulk"] = bulk_report.records(chores)
            report.write_json(report.as_json(loads, metadata), path)
    console = Console(width=None if sys.stdout.isatty() else _FILE_COLUMNS)
    if loads:
        _print_loads(console, loads, titles)
    if chores:
        _print_bulk(console, chores, titles, plan.rows)
    console.print(f"Written to {path}", highlight=False, soft_wrap=True)
    return any(isinstance(outcome, Failure | BulkFailure) for outcome in (*loads, *chores))


def _measure(runner: Runner, display: _Display) -> tuple[list[Outcome], list[BulkOutcome]]:
    loads, chores = [], []
    for outcome in runner.measurements():
        display.log(report.line(outcome))
        loads.append(outcome)
    for done in runner.chores():
        display.log(bulk_report.line(done))
        chores.append(done)
    return loads, chores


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
        ignore_interrupts()
        with contextlib.ExitStack() as stops:  # stops the others even if one stop fails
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
