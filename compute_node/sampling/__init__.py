"""Session sampling for Performance Insights: what an engine provides, and the pure parts.

`compute_node.monitoring.insights_service` drives a `Sampler` and streams the results.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

from compute_node.sampling.sql_text import Dialect

MAX_TEXT_BYTES: Final = 4096
TIMEOUT_S: Final = 5
"""For each of a sampler's statements."""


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
    """As the server shows it: it may be truncated, and may contain a password."""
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
    """Unique among the entries, and different after a reset."""
    engine_id: str
    values: str
    """The numbers for `Sampler.counters`, with spaces between. Only changed ones are parsed."""


class Sampler(Protocol):
    """A session on one running server. After an error of `Engine.errors` it must be closed."""

    dialect: Dialect
    counters: Sequence[str]
    """Aurora's names. The first is the number of calls, the second their time."""
    limitation: str
    """What cannot be measured and why, as of the last `totals`."""

    async def sessions(self) -> list[ActiveSession]:
        """The active sessions now, without Boreal's own."""

    async def totals(self) -> list[Totals] | None:
        """The statement statistics now, without Boreal's own; None if there are none."""

    async def texts(self, engine_ids: Collection[str]) -> Mapping[str, str]:
        """The texts of some entries. Call it once after each `totals` that has a result."""
