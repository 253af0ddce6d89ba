"""Runs the SQL editor's text in any kind of session, with limits, results and cancellation."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Protocol

from boreal.errors import BorealError, UnknownOutcome
from boreal_console.blocking import in_daemon_thread

MOST_ROWS: Final = 1000
MOST_RESULTS: Final = 20
CELL_CHARACTERS: Final = 2000
MOST_CHARACTERS: Final = 500_000
"""The most characters that are kept of all result cells together, apart from `_OWN_CHARACTERS`."""
TEXT_CHARACTERS: Final = 60_000
TIME_LIMIT_S: Final = 45.0
"""How long a run may take before it is cancelled. It equals the Data API's limit."""
CONNECT_S: Final = 30
"""The timeout for connecting, which leaves a paused cluster time to resume."""
APPLICATION: Final = "boreal console"
ROLLED_BACK: Final = "The transaction was still open, and was rolled back. End it with COMMIT."
_CANCEL_S: Final = 10.0
_CANCEL_AGAIN_S: Final = 0.5
_CELL_OVERHEAD: Final = 8
_OWN_CHARACTERS: Final = MOST_CHARACTERS // MOST_RESULTS
"""The characters that each result may keep, however large the earlier ones are."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Login:
    """The address and credentials with which the SQL editor connects to a database."""

    host: str
    port: int
    user: str
    password: str = field(repr=False)
    database: str
    authority: Path | None
    """The certificate authority that the server must prove itself by; None: no TLS."""


@dataclass(slots=True, kw_only=True)
class Result:
    """What one statement returned."""

    columns: list[str]
    rows: list[list[str | None]] = field(default_factory=list)
    count: int = 0
    """The number of rows returned, including those that were not kept."""
    characters: int = 0
    """The size of `rows`, as it counts towards the limits."""
    status: str = ""
    rolled_back: bool = False
    """Whether the statement's transaction is known to have been rolled back."""


class Outcome:
    """Collects the results, messages and error of one run of SQL text, within the limits.

    Further rows are read and dropped, because stopping there would undo what the statement wrote.
    """

    def __init__(self) -> None:
        self.results: list[Result] = []
        """The results of the last `MOST_RESULTS` statements."""
        self.statements = 0
        self.messages: list[str] = []
        """The last `MOST_RESULTS` notices and warnings."""
        self.message_count = 0
        self.warnings = 0
        """The number of the server's warnings, including those that were not kept."""
        self.error = ""
        self.unknown = False
        """Whether the SQL text may have committed despite the error."""
        self.seconds = 0.0
        self.stopping = threading.Event()
        """An event that is set once the run has been cancelled or has timed out."""

    def begin(self, columns: Iterable[str] = ()) -> Result:
        """Add an empty result with these columns for the next statement, and return it."""
        self.statements += 1
        self.results = [*self.results[1 - MOST_RESULTS :], Result(columns=list(columns))]
        return self.results[-1]

    def add_row(self, cells: Iterable[str | None]) -> None:
        """Add a row to the last result. `cells` is consumed only if there is room."""
        result = self.results[-1]
        result.count += 1
        if len(result.rows) < MOST_ROWS and self._has_room(result):
            result.rows.append(row := [each and _shortened(each) for each in cells])
            result.characters += sum(len(each or "") + _CELL_OVERHEAD for each in row)

    def _has_room(self, result: Result) -> bool:
        return (
            result.characters < _OWN_CHARACTERS
            or sum(each.characters for each in self.results) < MOST_CHARACTERS
        )

    def add_message(self, text: str) -> None:
        """Add a notice or a warning of the server. Only the last `MOST_RESULTS` are kept."""
        self.message_count += 1
        self.messages = [*self.messages[1 - MOST_RESULTS :], _shortened(text)]


@dataclass(slots=True, kw_only=True, eq=False)
class Run:
    """One run of the editor's text, from the request to its outcome."""

    began_unix_s: float = field(default_factory=time.time)
    cancelled: asyncio.Event = field(default_factory=asyncio.Event)
    command: str = ""
    """The equivalent shell command; empty if the run was refused before it had one."""
    outcome: Outcome | None = None
    """What became of the run; None until it has ended."""


def _shortened(text: str) -> str:
    return text if len(text) <= CELL_CHARACTERS else f"{text[:CELL_CHARACTERS]}…"


class Session(Protocol):
    """A way to run one SQL text and to cancel it.

    Both methods block, are called from different threads, and raise BorealError.
    """

    def execute(self, text: str, outcome: Outcome) -> None:
        """Connect, run the text unless `outcome.stopping` is set by then, and disconnect."""

    def cancel(self) -> None:
        """Ask the server to stop the statement, if one runs."""


async def run(
    session: Session, text: str, cancelled: asyncio.Event, limit_s: float = TIME_LIMIT_S
) -> Outcome:
    """Run SQL text in a session until it ends, is cancelled or times out.

    Errors are reported in the returned outcome. If the server does not confirm a cancellation, the
    outcome is unknown for now, and is updated in place once the server answers.
    """
    outcome, began = Outcome(), time.monotonic()
    if cancelled.is_set():
        outcome.stopping.set()
    work = in_daemon_thread(lambda: _execute(session, text, outcome))
    waiter = asyncio.ensure_future(cancelled.wait())
    try:
        await asyncio.wait((work, waiter), timeout=limit_s, return_when=asyncio.FIRST_COMPLETED)
    finally:
        waiter.cancel()
        if not work.done():
            if not cancelled.is_set():
                outcome.add_message(f"Asked to cancel, at the time limit of {limit_s:g} s.")
            await _stop(session, outcome, work)
    if work.done():
        work.result()
    outcome.seconds = time.monotonic() - began
    return outcome


def _execute(session: Session, text: str, outcome: Outcome) -> None:
    try:
        session.execute(text, outcome)
    except BorealError as error:
        outcome.error = _shortened(error.message)
        outcome.unknown = isinstance(error, UnknownOutcome)
    else:
        outcome.error, outcome.unknown = "", False


async def _stop(session: Session, outcome: Outcome, work: asyncio.Future[None]) -> None:
    """Cancel the running statement, and wait for its end; mark the outcome unknown on timeout.

    A request that arrives between two statements has no effect, so it is repeated.
    """
    outcome.stopping.set()
    problem = ""
    try:
        async with asyncio.timeout(_CANCEL_S):
            while not work.done():
                try:
                    await in_daemon_thread(session.cancel)
                except BorealError as error:
                    problem = f" ({error.message})"
                await asyncio.wait((work,), timeout=_CANCEL_AGAIN_S)
    except TimeoutError:
        if not work.done():
            outcome.unknown = True
            outcome.error = (
                f"The server did not confirm the cancellation{problem}. The statement may still "
                "run or wait for its commit, and may yet commit."
            )
