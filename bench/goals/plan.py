"""What is measured against the goals, and in which order. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum


class Part(StrEnum):
    """The measurements, in the order in which they run. Each is a key of the JSON's `goals`."""

    STORAGE = "storage"
    CLONE = "clone"
    IDLE = "idle"
    READERS = "readers"
    LAG = "lag"
    """After `readers`, since its sessions warm the readers."""
    RANDOM = "random"


@dataclass(frozen=True, slots=True, kw_only=True)
class GoalsPlan:
    """The parts and their sizes."""

    parts: tuple[Part, ...]
    scale: int
    """pgbench's scale factor."""
    readers: tuple[int, ...]
    """The numbers of readers, ascending."""
    seconds: int
    rounds: int
    stock: bool
    """Whether stock PostgreSQL is measured too."""

    def reader_turns(self, present: int) -> Iterator[tuple[int, int]]:
        """Each round's numbers of readers, with 0, as (round, readers).

        The order reverses with each round. That cancels a drift, and adds readers least often.
        """
        counts = sorted({0, *self.readers}, reverse=present == max(self.readers))
        for number in range(1, self.rounds + 1):
            yield from ((number, count) for count in counts)
            counts.reverse()
