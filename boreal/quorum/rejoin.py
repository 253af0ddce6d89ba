"""Rejoining the quorum after a segment lost its data.

The segment has forgotten both the log it acknowledged and the epochs it promised. It refuses every
call until it has recovered both from a read quorum of the *other* segments.

Anything acknowledged or promised with its help before the loss is also on three of the five others,
and any three that answer include one of those (3 + 3 > 5). Anything acknowledged after they
answered did not count on it. This also holds with two or three segments rejoining at once: each is
missing from the holders, but also from those that can answer.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace

from boreal.errors import QuorumUnavailable
from boreal.quorum.rule import QuorumRule
from boreal.quorum.segment import SegmentState
from boreal.types import Epoch, Lsn


@dataclass(frozen=True, slots=True, kw_only=True)
class RejoinBarrier:
    """The highest promised epoch and position among the other segments, taken after the loss."""

    promised: Epoch
    position: tuple[Epoch, Lsn]
    """SegmentState.position: compared as a pair, as recovery does."""

    @classmethod
    def of(cls, rule: QuorumRule, others: Collection[SegmentState]) -> RejoinBarrier:
        """Where the other segments stand; QuorumUnavailable if too few of them answered."""
        if len(others) < rule.read:
            raise QuorumUnavailable(
                f"{len(others)} other storage nodes tell what they hold of the volume; it takes "
                f"{rule.read}",
                needed=rule.read,
            )
        return cls(
            promised=max(state.promised for state in others),
            position=max(state.position for state in others),
        )

    def clear(self, state: SegmentState) -> SegmentState | None:
        """The state in which the segment counts again; None while it lacks log."""
        if state.position < self.position:
            return None
        return replace(state, promised=max(state.promised, self.promised))
