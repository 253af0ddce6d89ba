"""What must hold in every simulated run. A breach raises `Violation`.

Some checks are of the outcome: no acknowledged record is lost, no two leases overlap. The others
are the steps of the safety argument. They fail as soon as a bad outcome has become possible, which
takes far fewer seeds than waiting for it.
"""

from __future__ import annotations

from contextlib import suppress

from boreal.errors import StaleMembership
from boreal.quorum import SIX_WAY, SegmentState
from boreal.quorum.lease import LEASE_S
from boreal.types import Epoch, Lsn, NodeName
from tests.support.quorum.parts import LOG_START, Segment, Violation, World, Writer, record_end
from tests.support.quorum.rules import Rules

_LOST_DISKS = {3: 2, 6: 3}
"""The page copies lost with a zone and one more node, by the number of page copies."""
_MINORITY = SIX_WAY.copies - SIX_WAY.write


class Invariants:
    """An observer that sees all processes, and remembers what they have promised."""

    def __init__(self, world: World, rules: Rules) -> None:
        self._world = world
        self._rules = rules
        self._newest_counted = 0
        """The highest membership epoch whose new member has counted."""
        self.acknowledged: dict[Epoch, bytes] = {}
        """The log up to the last record known as durable in each epoch: it must never be lost."""
        self._longest = b""
        self._held: dict[tuple[Epoch, NodeName, int], Lsn] = {}
        """By writer epoch, member and its `since_epoch`."""
        self._ceilings: dict[Epoch, Lsn] = {}

    def planned(self, writer: Writer) -> None:
        """A writer has taken over the log."""
        for earlier, promised in self.acknowledged.items():
            if earlier < writer.epoch and not writer.log.startswith(promised):
                raise Violation(
                    f"epoch {writer.epoch} starts at {len(writer.log)}, from {writer.source}, "
                    f"without what epoch {earlier} acknowledged up to {len(promised)}"
                )

    def acknowledge(self, writer: Writer) -> None:
        """A writer's VDL grew: its records up to there are promised to the world."""
        reached = max(writer.vdl, writer.plan.end if writer.plan else writer.vdl)
        holders = self._holders(writer, reached)
        if len(holders) < SIX_WAY.write:
            raise Violation(f"epoch {writer.epoch} takes for durable what only {holders} ever held")
        if writer.vdl > self._ceilings.get(writer.epoch, writer.vdl):
            raise Violation(
                f"the stale writer of epoch {writer.epoch} got four acks up to {writer.vdl}, past "
                f"{self._ceilings[writer.epoch]}"
            )
        self.durable(writer, writer.vdl)

    def durable(self, writer: Writer, lsn: Lsn) -> None:
        """Somebody relies on the records that `writer` has below `lsn`."""
        promised = bytes(writer.log[: record_end(writer.log[:lsn])])
        if len(promised) < len(self.acknowledged.get(writer.epoch, b"")):
            return
        shorter, self._longest = sorted((promised, self._longest), key=len)
        if not self._longest.startswith(shorter):
            raise Violation(f"epoch {writer.epoch} contradicts what was acknowledged before")
        self.acknowledged[writer.epoch] = promised
        for later in self._world.writers.values():
            if later.epoch > writer.epoch and later.plan and not later.log.startswith(promised):
                raise Violation(
                    f"epoch {writer.epoch} acknowledged up to {len(promised)} what epoch "
                    f"{later.epoch} does not have"
                )
        self.check_copies()

    def check_copies(self) -> None:
        """Four of the present members hold all that is durable, or refuse to answer."""
        world = self._world
        lacking = [
            name
            for name in world.counting()
            if not world.segments[name].log.startswith(self._longest)
        ]
        if len(lacking) > _MINORITY:
            raise Violation(f"the members {lacking} count without what was acknowledged")

    def check_floor(self, writer: Writer, floor: Lsn) -> None:
        """Log is dropped only if enough members can have turned it into pages."""
        holders = writer.group.with_pages.intersection(self._holders(writer, floor))
        if len(holders) <= _LOST_DISKS[len(writer.group.with_pages)]:
            raise Violation(f"log is dropped that of the nodes with pages only {holders} held")

    def check_discard(self, segment: Segment) -> None:
        """A copy is discarded only if the remaining ones are enough to rebuild it."""
        world = self._world
        others = [world.segments[name] for name in world.counting() if name != segment.name]
        if len(others) < SIX_WAY.read:
            raise Violation(f"{segment.name} discards its copy, and too few remain for a barrier")
        with_pages = (other for other in others if other.name in world.group.with_pages)
        if not any(other.log.startswith(segment.indexed) for other in with_pages):
            raise Violation(f"{segment.name} discards records that no member with pages holds")

    def check_lease(self, writer: Writer) -> None:
        """No writer's lease lasts until a successor admits clients."""
        for other in self._world.writers.values():
            earlier, later = (other, writer) if other.epoch < writer.epoch else (writer, other)
            if other is not writer and earlier.lease_until > later.admits_at:
                raise Violation(
                    f"epoch {earlier.epoch} holds its lease until {earlier.lease_until:.2f}, and "
                    f"epoch {later.epoch} admits clients at {later.admits_at:.2f}"
                )

    def check_members(self) -> None:
        """A segment began to count, or the members changed: every quorum still knows enough."""
        world = self._world
        counting = [world.segments[name] for name in world.counting()]
        self.check_copies()
        fenced = max((w.epoch for w in world.writers.values() if w.source), default=0)
        if sum(s.state is not None and s.state.promised < fenced for s in counting) > _MINORITY:
            raise Violation(f"three members count without the promise to epoch {fenced}")
        leased = max(writer.lease_until for writer in world.writers.values())
        if sum(s.up and s.heard_at + LEASE_S < leased for s in counting) >= SIX_WAY.write:
            raise Violation("four members would tell a successor that a running lease has expired")
        self._newest_counted = max(self._newest_counted, *(s.since_epoch for s in counting))
        self._check_former_lists()

    def _check_former_lists(self) -> None:
        """Once a new member counts, older member lists find neither a quorum nor a lease."""
        world = self._world
        for epoch, members in {group.epoch: group.members for group in world.groups}.items():
            if epoch < self._newest_counted:
                accepting = [name for name in members if self._accepts(world.segments[name], epoch)]
                if len(accepting) > _MINORITY:
                    raise Violation(f"{accepting} still accept membership epoch {epoch}")

    def _accepts(self, segment: Segment, membership_epoch: int) -> bool:
        if segment.joining or segment.state is None:
            return False
        for check in (self._rules.check_append_membership, self._rules.check_call_membership):
            with suppress(StaleMembership):
                check(segment.state, membership_epoch)
                return True
        return False

    def _holders(self, writer: Writer, lsn: Lsn) -> list[NodeName]:
        held, epoch = self._held, writer.epoch
        members = writer.group.members.items()
        return [name for name, since in members if held.get((epoch, name, since), LOG_START) >= lsn]

    def check(self, segment: Segment) -> None:
        """The segment holds what its lineage says, and keeps what it was told is durable."""
        state, before = segment.state, segment.checked
        if state is before or state is None or segment.joining:
            return
        segment.checked = state
        self._check_segment(segment, state)
        if before is None or state.membership_epoch < before.membership_epoch:
            self.check_members()
        elif state.scl < before.scl:
            self.check_copies()
        if before is None or state.promised != before.promised:
            self._note_fenced_writers()

    def _check_segment(self, segment: Segment, state: SegmentState) -> None:
        truth = self._world.writers[state.lineage.last.epoch].log
        if segment.dropped > state.start:
            raise Violation(f"{segment.name} says it holds log that it dropped")
        if len(segment.log) != state.scl or not truth.startswith(segment.log):
            raise Violation(f"{segment.name} holds other bytes than its lineage {state.lineage}")
        if not segment.log.startswith(segment.indexed):
            raise Violation(f"{segment.name} lost records it was told are durable")
        if state.vdl > len(segment.indexed):
            segment.indexed = bytes(segment.log[: record_end(segment.log[: state.vdl])])
            if not self._longest.startswith(segment.indexed):
                raise Violation(f"{segment.name} takes records for durable that are not")
        if not state.fenced:
            key = (state.lineage.last.epoch, segment.name, segment.since_epoch)
            self._held[key] = max(self._held.get(key, LOG_START), state.scl)

    def _note_fenced_writers(self) -> None:
        world = self._world
        if world.group.epoch:
            return  # former members may help a stale writer further; `durable` still judges it
        states = [(name, world.segments[name].state) for name in world.counting()]
        for epoch in world.writers.keys() - self._ceilings.keys():
            fenced = [name for name, state in states if state and state.promised > epoch]
            if len(fenced) >= SIX_WAY.write:
                # The two nodes left may still help it to whatever two of the fenced four hold.
                held = sorted(self._held.get((epoch, name, 0), LOG_START) for name in fenced)
                self._ceilings[epoch] = held[-2]
