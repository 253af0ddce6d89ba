"""What a run shows while it goes on."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn

from lab.result import Result, VerdictStatus

_STYLES = {
    VerdictStatus.PASSED: "bold green",
    VerdictStatus.FAILED: "bold red",
    VerdictStatus.VOID: "bold yellow",
}

Show = Callable[[float, int], None]
"""Seconds gone, operations done."""


class Display:
    """A bar at the bottom where there is a terminal, and a line for each event everywhere.

    Any thread may tell. Users' words are shown as they are, without rich's markup.
    """

    def __init__(self, console: Console) -> None:
        self._console = console

    def log(self, text: str, at_s: float | None = None) -> None:
        """One line; with the time, if the load is on."""
        when = "        " if at_s is None else f"{at_s:6.1f}s "
        self._console.print(f"{when} {text}", markup=False, highlight=False, soft_wrap=True)

    @contextmanager
    def waiting(self, for_what: str) -> Iterator[None]:
        """Something that takes a while."""
        if not self._console.is_terminal:
            self.log(for_what)
        with self._console.status(for_what):
            yield

    @contextmanager
    def load(self, duration_s: float) -> Iterator[Show]:
        """The time under load: call what this gives again and again."""
        columns = (BarColumn(), TextColumn("{task.description}", markup=False))
        silent = not self._console.is_terminal
        with Progress(*columns, console=self._console, transient=True, disable=silent) as progress:
            task = progress.add_task("", total=duration_s)

            def show(gone_s: float, operations: int) -> None:
                text = f"{gone_s:.0f} of {duration_s:.0f} s, {operations:,} operations"
                progress.update(task, completed=min(gone_s, duration_s), description=text)

            yield show

    def verdicts(self, result: Result) -> None:
        """A line each, the first contradictions, and what it comes to."""
        width = max(len(each.expectation) for each in result.verdicts)
        for each in result.verdicts:
            self._line(each.holds, f"{each.expectation:<{width}}  {each.summary}")
            for evidence in each.evidence:
                self.log(f"  {evidence}")
        self._line(result.holds, result.name)

    def _line(self, holds: VerdictStatus, text: str) -> None:
        self._console.print(f"{holds:>7}", style=_STYLES[holds], end="  ", highlight=False)
        self._console.print(text, markup=False, highlight=False, soft_wrap=True)
