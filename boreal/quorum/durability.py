"""Computes the VDL (volume durable LSN) from the storage nodes' acknowledgements."""

from __future__ import annotations

from collections.abc import Mapping

from boreal.errors import Internal
from boreal.quorum.rule import QuorumRule
from boreal.types import Lsn, NodeName, format_lsn


class DurabilityTracker:
    """One writer's view of how far its log is durable.

    It starts at `durable`, the start of the writer's epoch. Create it only once a write quorum
    holds the log up to there under the writer's lineage (`RecoveryPlan.carried_out`): before that,
    four SCLs prove nothing. It counts only segments that adopted that lineage, so callers must
    check the lineage in a segment's answer before they report its SCL.

    Invariant: the VDL never decreases, and at least `rule.write` segments reported an SCL at or
    past it.

    The VDL is a byte position. A commit is durable when its record's end is at or below it.
    Recovery truncates at a record's end, so it may drop the bytes of an incomplete record below the
    VDL: no commit was acknowledged for them.
    """

    def __init__(self, rule: QuorumRule, durable: Lsn) -> None:
        self._rule = rule
        self._scls: dict[NodeName, Lsn] = {}
        self._vdl = durable

    @property
    def vdl(self) -> Lsn:
        """Everything below is on a write quorum."""
        return self._vdl

    @property
    def scls(self) -> Mapping[NodeName, Lsn]:
        """The last SCL each segment reported under this lineage."""
        return self._scls

    @property
    def held_everywhere(self) -> Lsn | None:
        """The LSN below which all segments hold the log; None until each has reported.

        An absent segment counts with its last report, because it will need the rest.
        """
        if len(self._scls) < self._rule.copies:
            return None
        return min(self._scls.values())

    def adopted(self, node: NodeName, scl: Lsn) -> Lsn:
        """A segment adopted this writer's lineage and stands at `scl`; return the VDL."""
        self._scls[node] = scl
        return self._advance()

    def acked(self, node: NodeName, scl: Lsn) -> Lsn:
        """A segment acknowledged everything up to `scl`; return the VDL."""
        known = self._scls.get(node)
        if known is None:
            raise Internal(f"{node} acknowledged {format_lsn(scl)} before it adopted the lineage")
        if scl > known:
            self._scls[node] = scl
        return self._advance()

    def lost(self, node: NodeName) -> None:
        """A segment no longer holds what it reported; it counts again once it has adopted."""
        self._scls.pop(node, None)

    def _advance(self) -> Lsn:
        if len(self._scls) > self._rule.copies:
            raise Internal(f"{len(self._scls)} segments reported; there are {self._rule.copies}")
        if len(self._scls) >= self._rule.write:
            quorum_scl = sorted(self._scls.values(), reverse=True)[self._rule.write - 1]
            self._vdl = max(self._vdl, quorum_scl)
        return self._vdl
