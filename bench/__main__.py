"""`python -m bench` and `make bench`: Boreal and its stock engine side by side."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from enum import StrEnum
from pathlib import Path
from typing import Any

import click
from rich.console import Console
from rich.progress import BarColumn, Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

from bench import machine, report
from bench.everyday.run import EverydayPlan, run_everyday
from bench.factory import make_system
from bench.goals import table
from bench.goals.plan import GoalsPlan, Part
from bench.goals.run import Findings, GoalsRun
from bench.harness import (
    command_errors,
    console,
    dir_option,
    engine_option,
    interrupts_ignored,
    results_option,
)
from bench.plan import BASELINE, Plan, Script, SystemName
from bench.runner import Failure, Outcome, Runner
from bench.sustained.plan import SCALE, SCALE_BYTES, Phase, SustainedPlan, parse_phase, plan_steps
from bench.sustained.run import run_sustained
from bench.systems import System
from bench.workspace import make_workspace, require_disk
from boreal.engines import POSTGRES
from boreal.engines.majors import DEFAULT
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.engines.versions import chosen_major
from boreal.quorum import SIX_WAY

_MAX_CLIENTS = 80
"""The most clients allowed: PostgreSQL's default is 100 connections, and the agent needs some."""
_MAX_READERS = 15


class _Table(StrEnum):
    """The benchmarks that --only can select, besides the single measurements of `goals`."""

    SUSTAINED = "sustained"
    READERS = "readers"
    LAG = "lag"
    PGBENCH = "pgbench"
    EVERYDAY = "everyday"
    GOALS = "goals"
    COMMITS = "commits"
    """The commit throughput: the table `pgbench`, reduced to `pgbench -N` on _COMMIT_SYSTEMS."""


_PHASES = {_Table.READERS: (Phase.WRITES, Phase.NEW_READERS), _Table.LAG: (Phase.WARM_READERS,)}
"""The phases of the sustained benchmark that these values of --only select."""
_GOALS = (_Table.COMMITS, *_PHASES, *Part)
_SCRIPTS = (Script.SIMPLE_UPDATE, Script.TPCB_LIKE, Script.CONNECT)
_SECONDS, _ROUNDS, _SCALE, _CLIENTS = 10, 3, 20, (1, 16, 64)
"""The default duration, rounds, scale and client counts of all but the sustained benchmark."""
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


class _Choices(click.ParamType):  # type: ignore[type-arg]  # generic only in newer click
    """A click parameter type for a comma-separated list, without duplicates."""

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


@dataclass(frozen=True, slots=True, kw_only=True)
class _Options:
    """The command's options. For one that is None, each benchmark uses its own default."""

    engine: str
    engine_version: str | None
    only: tuple[_Table | Part, ...] | None
    phases: tuple[tuple[Phase, int | None], ...] | None
    seconds: int | None
    rounds: int | None
    scale: int | None
    clients: tuple[int, ...] | None
    readers: tuple[int, ...] | None
    systems: tuple[SystemName, ...] | None
    scripts: tuple[Script, ...] | None
    jobs: tuple[str, ...] | None
    size: float | None
    throwaway: bool
    goals_scale: int | None

    @property
    def wanted(self) -> set[_Table | Part]:
        """The tables and parts to measure.

        By default that is the sustained benchmark, or those that take an option that is given and
        that it lacks.
        """
        systems = {*(self.systems or (SystemName.BOREAL,))} - {BASELINE}
        others = self.scripts or systems != {SystemName.BOREAL}
        default = (_Table.PGBENCH, _Table.GOALS) if others else (_Table.SUSTAINED,)
        is_everyday = self.jobs or self.size or self.throwaway
        only = self.only or ((_Table.EVERYDAY,) if is_everyday else default)
        return {*only, *(_GOALS if _Table.GOALS in only else ())}

    def has(self, *names: SystemName) -> bool:
        """Whether any of these systems is selected."""
        return not self.systems or any(name in self.systems for name in names)

    def sustained_plan(self) -> SustainedPlan | None:
        named = [phase for name in _PHASES if name in self.wanted for phase in _PHASES[name]]
        is_whole = _Table.SUSTAINED in self.wanted
        phases = dict(self.phases or dict.fromkeys(() if is_whole else named))
        if not (phases or is_whole) or not self.has(SystemName.BOREAL):
            return None
        steps = plan_steps(
            self.engine,
            phases,
            clients=self.clients,
            readers=self.readers,
            slice_s=self.seconds,
            rounds=self.rounds,
        )
        return SustainedPlan(
            engine=self.engine,
            size_bytes=(self.goals_scale or self.scale or SCALE) * SCALE_BYTES,
            steps=tuple(steps),
            stock=self.has(BASELINE),
            major=chosen_major(self.engine, self.engine_version),
        )

    def everyday_plan(self) -> EverydayPlan:
        return EverydayPlan(
            engine=self.engine,
            engine_version=self.engine_version,
            is_throwaway=self.throwaway,
            jobs=self.jobs or (),
            size=self.size or 1.0,
            rounds=self.rounds or _ROUNDS,
        )

    def goals_plan(self) -> GoalsPlan:
        return GoalsPlan(
            parts=tuple(
                each for each in Part if each in self.wanted and self.has(SystemName.BOREAL)
            ),
            scale=self.goals_scale or SCALE,
            readers=max(self.readers or (_MAX_READERS,)),
            seconds=self.seconds or _SECONDS,
            rounds=self.rounds or _ROUNDS,
            stock=self.has(SystemName.QUORUM, SystemName.ALONE),
        )

    def side_by_side_plan(self) -> Plan:
        scripts, systems = self.scripts or _SCRIPTS, self.systems or tuple(SystemName)
        if _Table.PGBENCH not in self.wanted:
            scripts = (Script.SIMPLE_UPDATE,) if _Table.COMMITS in self.wanted else ()
            systems = tuple(name for name in systems if scripts and name in _COMMIT_SYSTEMS)
        return Plan(
            scripts=scripts,
            clients=self.clients or _CLIENTS,
            systems=systems,
            scale=self.scale or _SCALE,
            seconds=self.seconds or _SECONDS,
            rounds=self.rounds or _ROUNDS,
        )


@click.command(context_settings={"show_default": True})
@engine_option
@click.option(
    "--engine-version", metavar="MAJOR", help="PostgreSQL's, for `sustained` and `everyday`."
)
@click.option(
    "--only",
    type=_Choices(_selection),
    help="`sustained`, the default; `everyday` for the work of tests and migrations, beside one "
    "stock server; `pgbench` for short loads of several scripts; "
    f"`goals`, or of its parts {', '.join(_GOALS)}.",
)
@click.option(
    "--phases",
    type=_Choices(parse_phase),
    help=f"Sustained phases, each NAME or NAME=SECONDS: {', '.join(Phase)}.  "
    "[default: all but many-readers, io and encrypted]",
)
@click.option(
    "--seconds",
    type=click.IntRange(1, 3600),
    help="Duration of a slice (20), or of another load (10).",
)
@click.option("--rounds", type=click.IntRange(1, 100), help="Slices in a phase; other rounds (3).")
@click.option("--scale", type=click.IntRange(1, 1000), help="In 15 MiB (70; `pgbench`: 20).")
@click.option("--clients", type=_Choices(_client_count), help="How many (16; `pgbench`: 1,16,64).")
@click.option("--readers", type=_Choices(_reader_count), help="How many (2; `idle`: 15).")
@click.option(
    "--systems",
    type=_Choices(SystemName),
    help=f"The systems to measure, from {', '.join(SystemName)}.",
)
@click.option(
    "--scripts", type=_Choices(Script), help=f"The scripts for `pgbench`, from {', '.join(Script)}."
)
@click.option(
    "--jobs", type=_Choices(str), help="For `everyday`: jobs, or the groups `common` and `other`."
)
@click.option(
    "--size", type=click.FloatRange(0.001, 100), help="For `everyday`: a factor for each job (1)."
)
@click.option("--throwaway", is_flag=True, help="For `everyday`: a fleet of `boreal.testing`.")
@click.option("--goals-scale", type=click.IntRange(1, 1000), help="The scale for `goals` (70).")
@dir_option
@results_option
def main(*, directory: Path, results: Path, **given: Any) -> None:
    """Compare Boreal with a stock quorum under minutes of load on 1 GB, side by side.

    Writes every figure to a JSON file as it goes. Removes everything else, also when interrupted.
    Defaults are in parentheses.
    """
    options = _Options(**given)
    with command_errors():
        sustained = options.sustained_plan()
        plan, goals = options.side_by_side_plan(), options.goals_plan()
        has_others = plan.systems or goals.parts
        has_everyday = _Table.EVERYDAY in options.wanted
        if not (sustained or has_others or has_everyday):
            raise click.UsageError(
                f"--systems has none that --only measures: the goals need {SystemName.BOREAL}"
            )
        too_many = max(options.readers or (0,)) > SIX_WAY.copies
        if options.engine != POSTGRES and (has_others or too_many):
            raise click.UsageError(
                "MySQL has only `everyday`, and `sustained` with up to six readers"
            )
        if options.engine_version and has_others:
            raise click.UsageError("only `sustained` and `everyday` take --engine-version")
        require_disk(directory)
        bench = _Bench(plan, goals, directory, results)
        try:
            if has_others:
                bench.run()
        finally:
            bench.print()
        if has_everyday:
            run_everyday(options.everyday_plan(), directory, results)
        if sustained:
            run_sustained(sustained, directory, results)
    sys.exit(1 if bench.failed else 0)


class _Bench:
    """A run of the pgbench and goals benchmarks, with what it has measured so far."""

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
        self._titles: dict[SystemName, str] = {}
        self._findings = Findings(self._save)

    @property
    def failed(self) -> bool:
        """Whether any measurement failed."""
        failures = (isinstance(each, Failure) for each in self._loads)
        return bool(self._findings.failures) or any(failures)

    def run(self) -> None:
        """Run the side-by-side measurements, and then those of the goals."""
        with make_workspace(self._directory) as workspace:
            engine = find_binaries(workspace, DEFAULT.bundled)
            self._metadata["versions"] = machine.describe_versions(engine)
            if self._plan.systems:
                self._findings.attempt("side by side", lambda: self._side_by_side(engine))
            GoalsRun(self._goals, engine, self._directory, self._findings).run()

    def _side_by_side(self, engine: PostgresBinaries) -> None:
        plan = self._plan
        with make_workspace(self._directory) as workspace, _display() as display:
            display.log(
                f"{plan.rounds} × {len(plan.cells)} loads × {len(plan.systems)} systems × "
                f"{plan.seconds} s: "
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

    def _save(self) -> None:
        rows = table.rows(self._findings.figures)
        content = {
            **self._metadata,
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
        if rows := table.rows(self._findings.figures):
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
