"""Computes the VDL (volume durable LSN) from the storage nodes' acknowledgements."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from boreal.errors import Internal
from boreal.quorum.membership import Members, departed, epoch_of
from boreal.quorum.rule import QuorumRule
from boreal.types import Lsn, NodeName, format_lsn

MIN_PAGE_COPIES = 2
"""Eviction leaves at least this many members that materialize pages."""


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

    def __init__(self, rule: QuorumRule, durable: Lsn, *, kept_from: Lsn | None = None) -> None:
        """`kept_from` is where a member that never reports is taken to stand, for eviction.

        Pass the GC horizon of the previous writer. With the default, `durable`, writers that each
        write less than the limit never evict it.
        """
        self.rule = rule
        self._scls: dict[NodeName, Lsn] = {}
        self._vdl = durable
        self._members: Members = {}
        self.kept_from = durable if kept_from is None else kept_from
        """The owner may set it later, once the members have told where their logs start."""
        self._copying_from: dict[NodeName, Lsn] = {}
        """The VDL when a member joined or lost its copy; until it reports."""
        self._evicted: frozenset[NodeName] = frozenset()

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
        """The LSN below which all members but the evicted hold the log; None until each reported.

        An absent segment counts with its last report, because it will need the rest.
        """
        scls = [scl for node, scl in self._scls.items() if node not in self._evicted]
        return min(scls) if len(scls) == self.rule.copies - len(self._evicted) else None

    @property
    def evicted(self) -> frozenset[NodeName]:
        """The members for which no log is kept, as of the last `evict`. Their acks still count."""
        return self._evicted

    def set_members(self, members: Members) -> set[NodeName]:
        """Count `members` from now on; return those whose reports were discarded.

        Call it before any request carries their epoch, and report no later answer to a request that
        was sent to a departed member. A list older than the present one is ignored.
        """
        if epoch_of(members) < epoch_of(self._members):
            return set()
        gone = departed(self._members, members) | (self._scls.keys() - members.keys())
        for node in gone:
            self._scls.pop(node, None)
            self._copying_from.pop(node, None)
        if len(self._members) == self.rule.copies:
            self._copying_from |= dict.fromkeys(departed(members, self._members), self._vdl)
        self._members = dict(members)
        if gone:
            self._evicted = frozenset()  # the remaining members with pages may be too few now
        return gone

    def evict(self, limit_bytes: int, with_pages: Collection[NodeName]) -> frozenset[NodeName]:
        """Decide anew which members lack too much log to hold back `held_everywhere`.

        Those furthest behind go first. A write quorum remains, and MIN_PAGE_COPIES of the members
        that are known to be `with_pages`. It needs `set_members`.
        """
        evicted: set[NodeName] = set()
        for node in sorted(self._members, key=lambda name: (self._stands_at(name), name)):
            remaining = self._members.keys() - evicted - {node}
            if (
                self._vdl - self._stands_at(node) > limit_bytes
                and len(remaining) >= self.rule.write
                and len(remaining.intersection(with_pages)) >= MIN_PAGE_COPIES
            ):
                evicted.add(node)
        self._evicted = frozenset(evicted)
        return self._evicted

    def _stands_at(self, node: NodeName) -> Lsn:
        return self._scls.get(node, self._copying_from.get(node, self.kept_from))

    def adopted(self, node: NodeName, scl: Lsn) -> Lsn:
        """A segment adopted this writer's lineage and stands at `scl`; return the VDL."""
        if self._members and node not in self._members:
            raise Internal(f"{node} was counted, but it is not a member")
        self._scls[node] = scl
        self._copying_from.pop(node, None)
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
        self._copying_from.setdefault(node, self._vdl)

    def _advance(self) -> Lsn:
        if len(self._scls) > self.rule.copies:
            raise Internal(f"{len(self._scls)} segments reported; there are {self.rule.copies}")
        if len(self._scls) >= self.rule.write:
            quorum_scl = sorted(self._scls.values(), reverse=True)[self.rule.write - 1]
            self._vdl = max(self._vdl, quorum_scl)
        return self._vdl
