"""What `boreal import` prints, for people and for programs."""

from __future__ import annotations

from collections.abc import Sequence

import click

from boreal.model.import_record import Record, Stage
from boreal.operations.printable import printable
from boreal.system.advice import advice
from data_import.source import Finding, Severity, Status

_COLORS = {Severity.REFUSED: "red", Severity.LEFT_BEHIND: "yellow", Severity.NOTE: "cyan"}


def show_findings(findings: Sequence[Finding], *, err: bool) -> None:
    """Print one line for each finding of the source's check, the most severe last."""
    for severity in reversed(Severity):
        label = click.style(f"{severity}:", fg=_COLORS[severity], bold=True)
        for finding in findings:
            if finding.severity is severity:
                click.echo(advice(f"{label} {finding}"), err=err)
    if all(each.severity is Severity.NOTE for each in findings):
        click.echo("The check found nothing that would be left behind.", err=err)


def findings_json(findings: Sequence[Finding]) -> list[dict[str, object]]:
    """The findings of the source's check as JSON, each with the names of all its objects."""
    return [
        {"severity": each.severity, "text": each.text, "objects": each.objects} for each in findings
    ]


def status_lines(name: str, record: Record, status: Status) -> list[str]:
    """Format an import's stage, lag, problems and next step for the terminal."""
    if record.stage is Stage.COPYING:
        return [
            printable(f"{name} is being copied from {record.source}"),
            f"If that command no longer runs, `boreal import {name} --abort` removes the copy.",
            *status.problems,
        ]
    lags = [f"{status.lag_bytes:,} bytes"] if status.lag_bytes is not None else []
    lags += [f"{status.lag_s:.1f} s"] if status.lag_s is not None else []
    return [
        printable(f"{name} follows {record.source}; lag: {', '.join(lags) or 'unknown'}"),
        *(printable(f"problem: {problem}") for problem in status.problems),
        *(printable(f"note: {note}") for note in status.notes),
        *([] if status.problems else [next_step(name)]),
    ]


def next_step(name: str) -> str:
    """The hint on how to cut over, for an imported cluster that follows its source."""
    return f"To cut over, stop the writes to the source and run `boreal import {name} --finish`."


def status_json(record: Record, status: Status) -> dict[str, object]:
    """An import's status as JSON, with null where nothing is known."""
    return {
        "stage": record.stage,
        "source": record.source,
        "lag_bytes": status.lag_bytes,
        "lag_s": status.lag_s,
        "problems": status.problems,
        "notes": status.notes,
    }
