"""Computes the VDL (volume durable LSN) from the storage nodes' acknowledgements.

Each acknowledgement has the node's SCL, the position up to which it holds the log. The VDL is the
fourth highest of the six: with SCLs of 90, 80, 70, 60, 50 and 40, four nodes hold the log up to 60.

The same SCLs limit the deletion of old log: only what every node already has may be deleted. A node
that stays away would prevent that for ever, so it is *evicted*: no log is kept for it any more.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from boreal.errors import Internal
from boreal.quorum.membership import Members, departed, epoch_of
from boreal.quorum.page_copies import enough_page_copies
from boreal.quorum.rule import QuorumRule
from boreal.types import Lsn, NodeName, format_lsn


class DurabilityTracker:
    """One writer's view of how far its log is durable.

    Create it only once a write quorum holds the recovered log under this writer's lineage
    (`RecoveryPlan.carried_out`). An SCL says how long a segment's log is and not whose bytes it
    has, so callers must check the lineage in a segment's answer before they report its SCL.

    Invariant: the VDL never decreases, and at least `rule.write` segments reported an SCL at or
    past it.

    The VDL is a byte position. A commit is durable when its record's end is at or below it.
    Recovery truncates at a record's end, so it may drop the bytes of an incomplete record below the
    VDL: no commit was acknowledged for them.
    """

    def __init__(self, rule: QuorumRule, durable: Lsn, *, kept_from: Lsn | None = None) -> None:
        """Start with a VDL of `durable`, the LSN at which the writer's epoch begins.

        To decide on eviction, a member that has never reported is assumed to hold the log up to
        `kept_from`. Pass the LSN from which the previous writer kept the log. With the default,
        `durable`, an absent member is never evicted if each writer writes less than the limit.
        """
        self.rule = rule
        self._scls: dict[NodeName, Lsn] = {}
        self._vdl = durable
        self._members: Members = {}
        self.kept_from = durable if kept_from is None else kept_from
        """The LSN up to which a storage node that has never reported is assumed to hold the log.
        The caller may set it later.
        """
        self._copying_from: dict[NodeName, Lsn] = {}
        """The LSN up to which each storage node that is new or lost its copy is assumed to hold the
        log: the durable LSN at that time.
        """
        self._evicted: frozenset[NodeName] = frozenset()

    @property
    def vdl(self) -> Lsn:
        """The volume durable LSN: a write quorum holds the log up to here."""
        return self._vdl

    @property
    def scls(self) -> Mapping[NodeName, Lsn]:
        """The LSN up to which each storage node holds the log (its SCL), as last reported under
        this writer's lineage.
        """
        return self._scls

    @property
    def held_everywhere(self) -> Lsn | None:
        """The LSN up to which every member that is not evicted holds the log.

        It is None until each of them has reported. An absent member counts with its last report,
        because it will need the rest of the log when it returns.
        """
        scls = [scl for node, scl in self._scls.items() if node not in self._evicted]
        return min(scls) if len(scls) == self.rule.copies - len(self._evicted) else None

    @property
    def evicted(self) -> frozenset[NodeName]:
        """The members for which no log is kept, as of the last `evict`. Their acks still count."""
        return self._evicted

    def set_members(self, members: Members) -> set[NodeName]:
        """Count `members` from now on; return those whose reports were discarded.

        Call this before any request carries the new list's membership epoch. Afterwards, do not
        report the late answers of a member that has left. An older list than the present one is
        ignored.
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
        """Evict the members that lag the VDL by more than `limit_bytes`, and return them.

        The result replaces the previous one, so a member that has caught up is no longer evicted.
        Those furthest behind go first, as long as a write quorum remains that has enough of the
        members `with_pages` (`page_copies`). So if only three have pages, none of those is evicted.
        Call `set_members` first.
        """
        page_copies = enough_page_copies(self.rule, set(with_pages))
        evicted: set[NodeName] = set()
        for node in sorted(self._members, key=lambda name: (self._assumed_scl(name), name)):
            remaining = self._members.keys() - evicted - {node}
            if (
                self._vdl - self._assumed_scl(node) > limit_bytes
                and len(remaining) >= self.rule.write
                and len(remaining.intersection(with_pages)) >= page_copies
            ):
                evicted.add(node)
        self._evicted = frozenset(evicted)
        return self._evicted

    def _assumed_scl(self, node: NodeName) -> Lsn:
        return self._scls.get(node, self._copying_from.get(node, self.kept_from))

    def adopted(self, node: NodeName, scl: Lsn) -> Lsn:
        """Record that a storage node has adopted this writer's lineage, and holds the log up to
        `scl`; return the volume durable LSN.
        """
        if self._members and node not in self._members:
            raise Internal(f"{node} was counted, but it is not a member")
        self._scls[node] = scl
        self._copying_from.pop(node, None)
        return self._advance()

    def acked(self, node: NodeName, scl: Lsn) -> Lsn:
        """Record that a storage node has acknowledged the log up to `scl`; return the volume
        durable LSN.
        """
        known = self._scls.get(node)
        if known is None:
            raise Internal(f"{node} acknowledged {format_lsn(scl)} before it adopted the lineage")
        if scl > known:
            self._scls[node] = scl
        return self._advance()

    def lost(self, node: NodeName) -> None:
        """Stop counting a segment that has lost its copy, until it adopts the lineage again."""
        self._scls.pop(node, None)
        self._copying_from.setdefault(node, self._vdl)

    def _advance(self) -> Lsn:
        if len(self._scls) > self.rule.copies:
            raise Internal(f"{len(self._scls)} segments reported; there are {self.rule.copies}")
        if len(self._scls) >= self.rule.write:
            quorum_scl = sorted(self._scls.values(), reverse=True)[self.rule.write - 1]
            self._vdl = max(self._vdl, quorum_scl)
        return self._vdl
