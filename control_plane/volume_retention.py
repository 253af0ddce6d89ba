"""Which volumes the storage nodes must keep and which they may delete, over all clusters."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from operator import is_
from typing import Self

from boreal.types import VolumeId
from control_plane.cluster.state import DurableState


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeRetention:
    """Derived from durable state only."""

    states: tuple[DurableState, ...]
    """The states that it was derived from."""
    wanted: tuple[VolumeId, ...]
    """Every storage node must have a copy of these."""
    given_up: frozenset[VolumeId]
    """These may be garbage-collected."""
    switching: bool
    """A volume switch is in progress."""

    @classmethod
    def of(cls, living: Iterable[DurableState], dropped: Iterable[DurableState]) -> Self:
        """Derive it from the existing clusters, and from dropped ones that left volumes behind."""
        present = tuple(living)
        states = (*present, *dropped)
        needed = {state.switch.parent for state in present if state.switch}
        return cls(
            states=states,
            wanted=tuple(volume for state in present for volume in sorted(state.complete_volumes)),
            switching=any(state.switch for state in present),
            given_up=frozenset().union(*(state.given_up_volumes for state in states)) - needed,
        )

    def follow_from(self, states: tuple[DurableState, ...]) -> bool:
        """Whether it was derived from exactly these states."""
        return len(states) == len(self.states) and all(map(is_, states, self.states))
