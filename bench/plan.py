"""The plan of a benchmark run: loads, systems and their order. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple


class Script(StrEnum):
    """A pgbench script."""

    SIMPLE_UPDATE = "simple-update"  # pgbench -N
    TPCB_LIKE = "tpcb-like"  # pgbench's default
    CONNECT = "connect"  # pgbench -S -C: one row read over a connection of its own
    LOOKUP = "lookup"  # pgbench -S -M prepared

    @property
    def options(self) -> tuple[str, ...]:
        """The pgbench options that select this script."""
        if self is Script.CONNECT:
            return ("--builtin=select-only", "--connect")
        if self is Script.LOOKUP:
            return ("--builtin=select-only", "--protocol=prepared")
        return (f"--builtin={self}",)


class SystemName(StrEnum):
    """The systems that can be compared."""

    BOREAL = "boreal"
    TCP = "boreal-tcp"
    PAGES_STOPPED = "boreal-pages-stopped"
    DIRECT = "boreal-direct"
    QUORUM = "stock-quorum"
    ALONE = "stock-alone"


BASELINE = SystemName.QUORUM
"""The system that ratios refer to. It has Boreal's durability: four of six copies at commit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cell:
    """One load: a pgbench script and a number of clients."""

    script: Script
    clients: int

    def __str__(self) -> str:
        return f"{self.script}, {self.clients} client{'s' if self.clients > 1 else ''}"


class Turn(NamedTuple):
    """One step of the plan: a pgbench load on one system in one round."""

    round: int
    """The round's number, counted from 1."""
    cell: Cell
    system: SystemName


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The plan of a run: in each round, every load on every system.

    Invariant: systems alternate within each load, so background noise affects all alike,
    and the starting system rotates, so none is always first.
    """

    scripts: tuple[Script, ...]
    clients: tuple[int, ...]
    systems: tuple[SystemName, ...]
    scale: int
    seconds: int
    rounds: int = 1

    @property
    def cells(self) -> tuple[Cell, ...]:
        """Every load, in the order it is run."""
        return tuple(
            Cell(script=script, clients=clients)
            for script in self.scripts
            for clients in self.clients
        )

    def turns(self) -> Iterator[Turn]:
        """Yield each run of a pgbench load on a system, in execution order."""
        for number in range(self.rounds):
            for place, cell in enumerate(self.cells):
                first = (number + place) % len(self.systems)
                for system in (*self.systems[first:], *self.systems[:first]):
                    yield Turn(number + 1, cell, system)

    def estimate_s(self) -> float:
        """Estimate the run's duration, including set-up. It takes longer on a busy machine."""
        one_load_s = self.seconds + 6
        one_system_s = 8 + 5 * self.scale  # mostly Boreal materializing the loaded pages
        loads = self.rounds * len(self.cells)
        return len(self.systems) * (loads * one_load_s + one_system_s)
