"""The groups of options of `boreal rehearse`: its checks and its reports."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import click

from boreal.client.durations import parse_seconds
from boreal.command_line.given_options import not_empty
from boreal.command_line.option_groups import Decorator, option_group
from boreal.operations import stored_writes
from lab.running import artifacts
from lab.spec.experiment import COMMAND, WorkloadSpec
from lab.workloads.command import MAX_TIMEOUT_S, STORED_IDS_OPTION


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckOptions:
    """The commands that exercise the application, and how their writes are verified."""

    commands: tuple[str, ...]
    stored_query: str | None
    database: str | None
    """The database in which `stored_query` runs."""
    verify: str | None
    stored_timeout_s: float
    clients: int
    rate: int
    check_timeout_s: float

    def workloads(self) -> list[WorkloadSpec]:
        """Make a workload of each command."""
        options = {
            "timeout": f"{self.check_timeout_s:.3f}s",
            STORED_IDS_OPTION: self.stored_query or "",
            "stored-timeout": f"{self.stored_timeout_s:.3f}s",
            "database": self.database or "",
            "verify": self.verify or "",
        }
        return [
            WorkloadSpec(
                name=f"check_{number}" if len(self.commands) > 1 else "check",
                kind=COMMAND,
                clients=self.clients,
                rate=self.rate,
                options={"run": command, **options},
                place="--check",
            )
            for number, command in enumerate(self.commands, 1)
        ]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportOptions:
    """Where and in which formats the results of a rehearsal are written."""

    report_dir: Path
    as_json: bool
    junit: Path | None
    fail_on_warning: bool


def duration_option(
    name: str, default_s: float, least_s: float, most_s: float, text: str
) -> Decorator:
    """Make a click option for a duration. Its parameter is in seconds, and has the suffix `_s`."""

    def parse(_context: click.Context, _option: click.Parameter, given: str) -> float:
        try:
            seconds = parse_seconds(given)
        except ValueError as error:
            raise click.BadParameter(f"{error}; write 500ms, 10s or 2min") from error
        if not least_s <= seconds <= most_s:
            raise click.BadParameter(f"{least_s:g}s to {most_s:g}s is allowed")
        return seconds

    return click.option(
        f"--{name}",
        f"{name.replace('-', '_')}_s",
        default=f"{default_s:g}s",
        show_default=True,
        metavar="DURATION",
        callback=parse,
        help=text,
    )


def _without_earlier_results(
    _context: click.Context, _option: click.Parameter, file: Path | None
) -> Path | None:
    """Remove an earlier run's file before anything can fail, or CI would publish it again."""
    if file and file.is_file():
        if file.is_symlink():  # such as /dev/stdout, which must stay
            file.write_bytes(b"")
        else:
            file.unlink()
    return file


check_options = option_group(
    "checks",
    CheckOptions,
    click.option(
        "--check",
        "commands",
        required=True,
        multiple=True,
        metavar="SHELL-COMMAND",
        help="Use this shell command as a check. It must make the application write to the "
        "database once, and exit with 0 if that worked. It gets a new number in $BOREAL_CHECK_ID, "
        "and the database's address in $BOREAL_DATABASE_URL. You can repeat this option, also for "
        "a check that only reads.",
    ),
    click.option(
        "--stored-ids",
        "stored_query",
        metavar="QUERY",
        callback=not_empty,
        help="Count the writes with this SQL query, which returns each $BOREAL_CHECK_ID that the "
        "application has stored. A scenario fails if an acknowledged write is missing, or if any "
        "is stored twice.",
    ),
    click.option(
        "--database",
        metavar="NAME",
        callback=not_empty,
        help="Run the query of --stored-ids in this database.  [default: that of $DATABASE_URL]",
    ),
    click.option(
        "--verify",
        metavar="SHELL-COMMAND",
        callback=not_empty,
        help="Run this shell command after each scenario, to test your own invariants. It gets "
        "$BOREAL_DATABASE_URL. The scenario fails unless it exits with 0 within --stored-timeout.",
    ),
    duration_option(
        "stored-timeout",
        stored_writes.DEFAULT_TIMEOUT_S,
        0.1,
        MAX_TIMEOUT_S,
        "After each scenario, wait this long at most for the application's queues to store the "
        "ids, and again for --verify to succeed.",
    ),
)
"""The decorator that gives the command its `CheckOptions`, which take --clients, --rate and
--check-timeout too.
"""
report_options = option_group(
    "reports",
    ReportOptions,
    click.option(
        "--report-dir",
        type=click.Path(path_type=Path, file_okay=False),
        default=artifacts.DIRECTORY,
        show_default=True,
        help="Write each scenario's HTML report and the application's output to this directory.",
    ),
    click.option("--json", "as_json", is_flag=True, help="Print the results as JSON."),
    click.option(
        "--junit",
        type=click.Path(path_type=Path, dir_okay=False),
        is_eager=True,
        callback=_without_earlier_results,
        help="Also write the results to this file, as JUnit XML.",
    ),
    click.option(
        "--fail-on-warning/--no-fail-on-warning",
        default=True,
        show_default=True,
        help="Choose whether a scenario with a warning has failed.",
    ),
)
