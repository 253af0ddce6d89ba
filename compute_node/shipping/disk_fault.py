"""A storage node's disk that the writer is to take for failing or congested, as a client asked."""

from __future__ import annotations

import random
from dataclasses import dataclass
from time import monotonic


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskFault:
    """The writer's appends to one storage node are to fail, or to be late."""

    index: int
    """Among the nodes by name, from 0."""
    share: float
    """Of the appends."""
    seconds: int
    delays_s: tuple[float, float] | None
    """The least and the most; None: they fail."""


class InjectedDiskFault:
    """One such fault, from now on."""

    def __init__(self, fault: DiskFault) -> None:
        self._fault = fault
        self._until = monotonic() + fault.seconds
        self._luck = random.Random()  # noqa: S311 - which append suffers is no secret

    def delay_s(self) -> float | None:
        """How late the next append is; None: it fails."""
        fault = self._fault
        if monotonic() >= self._until or self._luck.random() >= fault.share:
            return 0.0
        return fault.delays_s and self._luck.uniform(*fault.delays_s)
