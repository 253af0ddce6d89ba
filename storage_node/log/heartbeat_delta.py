"""What the control plane remembers of a node's reports, so that the next one need not repeat it."""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from typing import Final

from boreal.rpc.generated.control_pb2 import SegmentReport

FULL_EVERY: Final = 60
"""So many reports after a whole one there is another, whatever is remembered."""


class HeartbeatDelta:
    """Keeps what was told and answered. Pure.

    Invariant: a segment is only left out if the last report of it was answered, and said the same.
    """

    def __init__(self) -> None:
        self._about: Hashable = None
        self._left = 0
        self._known: dict[str, SegmentReport] = {}

    def full_due(self, about: Hashable) -> bool:
        """Whether the next report is to tell everything. `about` is what reports have in common."""
        if about != self._about:
            self._left = 0  # for good: what comes now may be heard and not answered
        return self._left <= 0

    def changes(self, segments: Iterable[SegmentReport]) -> list[SegmentReport]:
        """Those to be told. They count as unknown until `answered`."""
        changed = [each for each in segments if each != self._known.get(each.volume_id)]
        for each in changed:
            self._known.pop(each.volume_id, None)
        return changed

    def answered(self, sent: Iterable[SegmentReport], *, full_about: Hashable = None) -> None:
        """The control plane remembers these; with `full_about` they were everything."""
        if full_about is not None:
            self._about, self._left, self._known = full_about, FULL_EVERY, {}
        self._left -= 1
        self._known.update((each.volume_id, each) for each in sent)

    def reset(self) -> None:
        """Tell everything next time."""
        self._left = 0
