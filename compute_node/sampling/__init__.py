"""Session sampling for Performance Insights: what an engine provides, and the pure parts.

`compute_node.monitoring.insights_service` drives a `Sampler` and streams the results.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

from boreal.engines.sql_text import Dialect

MAX_TEXT_BYTES: Final = 4096
TIMEOUT_S: Final = 5
"""The timeout for each of a sampler's statements."""


class Wait(NamedTuple):
    """A wait event under Aurora's names."""

    type: str
    name: str


CPU: Final = Wait("CPU", "CPU")


@dataclass(frozen=True, slots=True, kw_only=True)
class ActiveSession:
    """A client's session that is running a statement or waiting within one."""

    wait: Wait
    text: str
    """The statement's text as the server shows it. It may be truncated, and may contain a
    password.
    """
    engine_id: str
    """The query id or digest; empty if the server has none, as during parsing."""
    engine_text: str = ""
    """The server's own text for `engine_id`, if it has one before the statement ends."""
    user: str
    host: str
    database: str
    application: str
    session_type: str


class Totals(NamedTuple):
    """One entry of the server's cumulative statement statistics."""

    key: str
    """The key of this entry of the statement statistics: unique, and changed by their reset."""
    engine_id: str
    values: str
    """The values of `Sampler.counters`, separated by spaces. They are parsed only if they have
    changed.
    """


class Sampler(Protocol):
    """Reads the active sessions and the statement statistics of one running server.

    After an error of `Engine.errors` it must be closed.
    """

    dialect: Dialect
    counters: Sequence[str]
    """The names that Aurora gives the statement counters. The first two are the calls and their
    time.
    """
    limitation: str
    """A message on what cannot be measured and why, as of the last call of `totals`; empty if
    nothing.
    """

    async def sessions(self) -> list[ActiveSession]:
        """The active sessions now, without Boreal's own."""

    async def totals(self) -> list[Totals] | None:
        """The statement statistics now, without Boreal's own; None if there are none."""

    async def texts(self, engine_ids: Collection[str]) -> Mapping[str, str]:
        """Return the statement texts for `engine_ids`. Call it once after each `totals` that has a
        result.
        """
