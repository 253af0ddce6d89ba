"""What one run of the bench consists of. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple, TypeVar

_Work = TypeVar("_Work")


class Script(StrEnum):
    """What a client does, again and again."""

    SIMPLE_UPDATE = "simple-update"  # pgbench -N
    TPCB_LIKE = "tpcb-like"  # pgbench's default
    CONNECT = "connect"  # pgbench -S -C: one row read over a connection of its own
    LOOKUP = "lookup"  # pgbench -S -M prepared

    @property
    def options(self) -> tuple[str, ...]:
        """What tells pgbench."""
        if self is Script.CONNECT:
            return ("--builtin=select-only", "--connect")
        if self is Script.LOOKUP:
            return ("--builtin=select-only", "--protocol=prepared")
        return (f"--builtin={self}",)


class Chore(StrEnum):
    """Bulk work as everybody has it, in the order it is done: it goes on with what COPY left."""

    COPY = "COPY"
    INDEX = "CREATE INDEX"
    UPDATE = "UPDATE of a tenth"
    VACUUM = "VACUUM"
    GIN = "INSERT of jsonb, with GIN"
    DATABASE = "CREATE DATABASE"
    TABLES = "200 × CREATE TABLE"


class SystemName(StrEnum):
    """What is compared."""

    BOREAL = "boreal"
    PAGES_STOPPED = "boreal-pages-stopped"
    DIRECT = "boreal-direct"
    QUORUM = "stock-quorum"
    ALONE = "stock-alone"


BASELINE = SystemName.QUORUM
"""The peer: same promise (four of six copies durable at commit), so ratios are to it."""


BULK_SYSTEMS = (SystemName.BOREAL, SystemName.QUORUM, SystemName.ALONE)
"""What chores are done on: not on parts of a system, which show what a commit costs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cell:
    """One load. Every system gets the same one."""

    script: Script
    clients: int

    def __str__(self) -> str:
        return f"{self.script}, {self.clients} client{'s' if self.clients > 1 else ''}"


class Turn(NamedTuple):
    """One load on one system."""

    round: int
    """From 1."""
    cell: Cell
    system: SystemName


class Errand(NamedTuple):
    """One chore on one system."""

    round: int
    """From 1."""
    chore: Chore
    system: SystemName


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """Scripts x clients x systems, and chores x systems, as often as there are rounds.

    Invariant of `turns` and `errands`: the systems take turns within a cell, so what else the
    machine does hits all alike; and each cell begins with the next system, so none is always first.
    """

    scripts: tuple[Script, ...]
    clients: tuple[int, ...]
    systems: tuple[SystemName, ...]
    scale: int
    seconds: int
    rounds: int = 1
    chores: tuple[Chore, ...] = ()
    rows: int = 0
    """That COPY brings; the other chores go by it."""

    @property
    def cells(self) -> tuple[Cell, ...]:
        """Every load, in the order it is run."""
        return tuple(
            Cell(script=script, clients=clients)
            for script in self.scripts
            for clients in self.clients
        )

    @property
    def bulk_systems(self) -> tuple[SystemName, ...]:
        """Those that chores are done on; none without chores."""
        return tuple(name for name in self.systems if self.chores and name in BULK_SYSTEMS)

    def turns(self) -> Iterator[Turn]:
        """The loads, in order."""
        return (Turn(*turn) for turn in self._in_turn(self.cells, self.systems))

    def errands(self) -> Iterator[Errand]:
        """The chores, in order."""
        return (Errand(*turn) for turn in self._in_turn(self.chores, self.bulk_systems))

    def _in_turn(
        self, works: Sequence[_Work], systems: Sequence[SystemName]
    ) -> Iterator[tuple[int, _Work, SystemName]]:
        for number in range(self.rounds):
            for place, work in enumerate(works):
                first = (number + place) % len(systems)
                for system in (*systems[first:], *systems[:first]):
                    yield number + 1, work, system

    def estimate_s(self) -> float:
        """Roughly how long it takes, with set-up; on a loaded machine it is more."""
        one_load_s = self.seconds + 6
        one_system_s = 8 + 5 * self.scale  # most of it until Boreal has stored all pages
        loads = self.rounds * len(self.cells)
        chores = self.rounds * len(self.chores) * len(self.bulk_systems)
        return len(self.systems) * (
            loads * one_load_s + (one_system_s if loads else 0)
        ) + chores * (6 + self.rows / 50_000)
