"""Console output of a run."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn

from lab.results.result import Result, VerdictStatus

_STYLES = {
    VerdictStatus.PASSED: "bold green",
    VerdictStatus.FAILED: "bold red",
    VerdictStatus.VOID: "bold yellow",
}

Show = Callable[[float, int], None]
"""A function that updates the progress bar with the elapsed seconds and the number of
operations.
"""


class Display:
    """Prints a run's events line by line, and shows a progress bar on a terminal.

    Thread-safe. Users' text is printed verbatim, without rich's markup.
    """

    def __init__(self, console: Console) -> None:
        self._console = console

    def log(self, text: str, at_s: float | None = None) -> None:
        """Print a line, with the experiment's time if given."""
        when = "        " if at_s is None else f"{at_s:6.1f}s "
        self._console.print(f"{when} {text}", markup=False, highlight=False, soft_wrap=True)

    @contextmanager
    def waiting(self, for_what: str) -> Iterator[None]:
        """Show a spinner during the block."""
        if not self._console.is_terminal:
            self.log(for_what)
        with self._console.status(for_what):
            yield

    @contextmanager
    def load(self, duration_s: float) -> Iterator[Show]:
        """Show the progress bar; yields the function that updates it."""
        columns = (BarColumn(), TextColumn("{task.description}", markup=False))
        silent = not self._console.is_terminal
        with Progress(*columns, console=self._console, transient=True, disable=silent) as progress:
            task = progress.add_task("", total=duration_s)

            def show(gone_s: float, operations: int) -> None:
                text = f"{gone_s:.0f} of {duration_s:.0f} s, {operations:,} operations"
                progress.update(task, completed=min(gone_s, duration_s), description=text)

            yield show

    def verdicts(self, result: Result) -> None:
        """Print each verdict with its evidence, then the overall one."""
        width = max(len(each.expectation) for each in result.verdicts)
        for each in result.verdicts:
            self.status_line(each.holds, f"{each.expectation:<{width}}  {each.summary}")
            for evidence in each.evidence:
                self.log(f"  {evidence}")
        if result.recovery and result.recovery.cause:
            self.log(str(result.recovery.cause))
        self.status_line(result.holds, result.name)

    def status_line(self, holds: VerdictStatus, text: str) -> None:
        """Print a line after its status, which is in colour on a terminal."""
        self._console.print(f"{holds:>7}", style=_STYLES[holds], end="  ", highlight=False)
        self._console.print(text, markup=False, highlight=False, soft_wrap=True)
