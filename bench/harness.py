"""Options, set-up and output shared by the benchmark commands."""

from __future__ import annotations

import contextlib
import json
import signal
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path

import click
from rich.console import Console

from bench import machine, report
from bench.systems import Boreal, await_indexed
from bench.workspace import make_workspace, require_disk
from boreal.engines import MYSQL, POSTGRES
from boreal.engines.majors import DEFAULT
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.engines.mysql.binaries import find_binaries as find_mysql
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.errors import BorealError, ProcessFailed

_INTERRUPTS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_DRAIN_S = 1800.0
_FILE_COLUMNS = 220
"""The tables' width when standard output is not a terminal."""

dir_option = click.option(
    "--dir",
    "directory",
    default=Path("/var/tmp"),
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Where the data go during the run: a real disk with some GB free.",
)
results_option = click.option(
    "--results",
    default=Path(__file__).parent / "results",
    type=click.Path(file_okay=False, path_type=Path),
    help="Where the JSON file goes.",
)


engine_option = click.option("--engine", default=POSTGRES, type=click.Choice((POSTGRES, MYSQL)))


def fresh_cluster(
    directory: Path, options: Sequence[str] = ()
) -> contextlib.AbstractContextManager[tuple[PostgresBinaries, Boreal, dict[str, object]]]:
    """Start a temporary cluster, and yield it with PostgreSQL's binaries and the run's metadata."""
    return _fresh(lambda into: find_binaries(into, DEFAULT.bundled), directory, options)


def fresh_mysql(
    directory: Path, options: Sequence[str] = ()
) -> contextlib.AbstractContextManager[tuple[MysqlBinaries, Boreal, dict[str, object]]]:
    """Start a temporary MySQL cluster, and yield it with MySQL's binaries and the run's
    metadata.
    """
    return _fresh(find_mysql, directory, (f"--engine={MYSQL}", *options))


@contextlib.contextmanager
def _fresh[Binaries: (PostgresBinaries, MysqlBinaries)](
    find: Callable[[Path], Binaries], directory: Path, options: Sequence[str]
) -> Iterator[tuple[Binaries, Boreal, dict[str, object]]]:
    require_disk(directory)
    metadata: dict[str, object] = {
        "date": datetime.now(UTC).isoformat(timespec="seconds"),
        "machine": machine.describe_machine(directory),
    }
    with make_workspace(directory) as workspace:
        engine = find(workspace)
        metadata["versions"] = machine.describe_versions(engine)
        boreal = Boreal(workspace / "boreal", options=options)
        try:
            boreal.start()
            yield engine, boreal, metadata
        finally:
            with interrupts_ignored():
                boreal.stop()


@contextlib.contextmanager
def interrupts_ignored() -> Iterator[None]:
    """Ignore interrupts within the block, so that a second Ctrl-C cannot abort a clean-up."""
    handlers = {number: signal.signal(number, signal.SIG_IGN) for number in _INTERRUPTS}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


@contextlib.contextmanager
def command_errors() -> Iterator[None]:
    """Report errors and interrupts as messages instead of tracebacks."""
    for number in _INTERRUPTS:
        signal.signal(number, signal.default_int_handler)
    try:
        yield
    except BorealError as error:
        raise click.ClickException(error.message) from error
    except KeyboardInterrupt:
        raise click.ClickException("interrupted; everything is removed") from None


def log(text: str) -> None:
    """Print a timestamped line on standard error."""
    print(f"{datetime.now(UTC):%H:%M:%S}  {text}", file=sys.stderr, flush=True)


def drain(boreal: Boreal) -> float:
    """Wait until every storage node has indexed its WAL, and return the seconds waited."""
    if (waited_s := await_indexed(boreal, _DRAIN_S)) is None:
        raise ProcessFailed(f"storage did not index its WAL within {_DRAIN_S:.0f} s")
    return waited_s


def write_result(results: Path, name: str, content: Mapping[str, object]) -> Path:
    """Write a timestamped JSON file, which git ignores, and return its path."""
    path = results / f"{name}-{datetime.now(UTC):%Y%m%d-%H%M%S}.json"
    write_json(path, content)
    return path


def write_json(path: Path, content: Mapping[str, object]) -> None:
    """Write or replace a JSON file."""
    report.write_json(json.dumps(content, indent=2, allow_nan=False) + "\n", path)


def console() -> Console:
    """Return a console that prints tables to standard output."""
    return Console(width=None if sys.stdout.isatty() else _FILE_COLUMNS)
