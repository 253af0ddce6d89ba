"""What must hold after every step of a simulated run. The numbers are those of ARCHITECTURE.md."""

from dataclasses import dataclass, field
from time import monotonic

from boreal.engines.postgres.wal import WalDecoder
from boreal.errors import BorealError
from boreal.quorum import SIX_WAY, SegmentState, lease
from boreal.types import format_lsn
from storage_node.log.joining import QUARANTINE_S
from tests.simulation import what_if
from tests.simulation.instance import LOG_START
from tests.support.wal_builder import WalBuilder

_MINORITY = SIX_WAY.copies - SIX_WAY.write


class Violation(Exception):
    """A broken invariant, or a lack of progress. It is never raised: Boreal could catch it."""

    def __init__(self, invariant, what):
        super().__init__(f"invariant {invariant}: {what}" if invariant else what)
        self.invariant = invariant


@dataclass
class _Copy:
    """The last that was seen of a node's copy of a volume."""

    state: SegmentState
    is_joining: bool
    segment: object
    sound_since: float
    gc_horizon: int = 0

    @property
    def sound_for_s(self):
        """How long the copy has counted for the quorum, and has been able to catch up."""
        return 0 if self.is_joining or self.segment.is_stranded else monotonic() - self.sound_since


@dataclass
class _Volume:
    logs: dict = field(default_factory=dict)
    """The WAL from its first byte on, by the epoch of the writer that has it."""
    lineages: dict = field(default_factory=dict)
    acknowledged: bytes = b""
    writers: list = field(default_factory=list)
    """The writers that have admitted clients, each with the time."""
    copies: dict = field(default_factory=dict)
    held: dict = field(default_factory=dict)
    """The highest LSN that each node has ever held."""
    promises: dict = field(default_factory=dict)
    """The nodes that have ever promised each epoch."""
    adoptions: dict = field(default_factory=dict)
    """The highest LSN that each node has ever held under a lineage, by epoch and node."""
    fenced_epoch: int = 0
    """The highest epoch whose writer has had a quorum's answers to its fence."""
    acknowledged_under: dict = field(default_factory=dict)
    """The WAL that was acknowledged, by the epoch and the membership epoch of its writer."""
    counted_epoch: int = 0
    """The highest membership epoch whose new member has begun to count."""


class Invariants:
    """Watches the writers and all copies. A breach calls `fail` with the `Violation`."""

    def __init__(self, fleet, fail):
        self._fleet, self._fail = fleet, fail
        self.volumes = {}
        self.commits = 0
        self.record_ends = set()
        self._first_record = 0

    def _check(self, holds, invariant, what):
        if not holds:
            self._fail(Violation(invariant, what))

    # --- writers ---------------------------------------------------------------------------------

    def created(self, volume, wal):
        self.volumes[volume] = _Volume(logs={1: wal.data})
        self.record_ends.add(wal.end)
        self._first_record = _last_record_start(wal.data)

    def _log(self, volume, lineage):
        """The WAL that `lineage` stands for, as far as its last writer has written."""
        logs, (epoch, start) = self.volumes[volume].logs, lineage.last
        if epoch not in logs:  # the epoch of a recovery, whose writer has not begun
            logs[epoch] = self._log(volume, lineage.below(start))[: start - LOG_START]
        return logs[epoch]

    def fenced(self, storage):
        """Check a new writer that takes its fence for complete."""
        known = self.volumes[storage.volume]
        known.fenced_epoch = max(known.fenced_epoch, storage.epoch)
        promised = sorted(known.promises[storage.epoch].intersection(storage.members))
        self._check(
            len(promised) >= SIX_WAY.write,
            11,
            f"epoch {storage.epoch} has fenced only {', '.join(promised)}",
        )

    def carried_out(self, storage, plan):
        """Check a new writer that takes the recovered WAL for durable."""
        held = self.volumes[storage.volume].adoptions
        holders = [x for x in storage.members if held.get((storage.epoch, x), 0) >= plan.end]
        self._check(
            len(holders) >= SIX_WAY.write,
            1,
            f"epoch {storage.epoch} serves WAL that only {', '.join(holders)} hold as its own",
        )

    def check_pgmrpl(self, writer, lsn):
        self._check(
            lsn in self.record_ends or lsn <= self._first_record,
            8,
            f"epoch {writer.epoch} lets WAL be deleted up to {format_lsn(lsn)}, inside a record",
        )

    def recovered(self, volume, plan):
        """Check a new writer's plan, and return the builder of its WAL."""
        known, log = self.volumes[volume], self._log(volume, plan.lineage)
        epoch = plan.lineage.last.epoch
        self._check(len(log) == plan.end - LOG_START, 2, f"epoch {epoch} has two plans")
        is_newest = all(writer.epoch < epoch for writer, _ in known.writers)
        self._check(
            log.startswith(known.acknowledged) or not is_newest,
            1,
            f"epoch {epoch} begins at {format_lsn(plan.end)}, without commits that were "
            f"acknowledged up to {format_lsn(LOG_START + len(known.acknowledged))}",
        )
        known.lineages[epoch] = plan.lineage
        wal = WalBuilder(LOG_START, previous=_last_record_start(log))
        wal.data = log
        return wal

    def acknowledged(self, writer, end):
        known, promised = self.volumes[writer.volume], bytes(writer.wal.data[: end - LOG_START])
        self.commits += 1
        for epoch in known.lineages:
            self._check(
                epoch <= writer.epoch or known.logs[epoch].startswith(promised),
                1,
                f"epoch {writer.epoch} acknowledged a commit at {format_lsn(end)}, which the "
                f"writer of epoch {epoch} does not have",
            )
        known.acknowledged = max(known.acknowledged, promised, key=len)
        under = writer.epoch, writer.storage.membership_epoch
        self._check_quorum(writer.volume, with_recoveries=under not in known.acknowledged_under)
        known.acknowledged_under[under] = promised
        self._check_counted(writer, promised)
        self._check_silence(writer.volume, self._counting(writer.volume, writer.storage.members))
        self.check_leases(writer.volume)

    def _check_counted(self, writer, promised):
        """A writer that has had the time to learn of a lost copy no longer counts it."""
        copies, is_healthy = self.volumes[writer.volume].copies, self._fleet.faults.is_healthy
        lacking = [
            node
            for node in writer.storage.members
            if (
                not self._holds(writer.volume, copies[node].state, promised)
                if node in copies
                else is_healthy(node, QUARANTINE_S)
            )
        ]
        self._check(
            len(lacking) <= _MINORITY or not is_healthy(writer.process.machine, QUARANTINE_S),
            1,
            f"epoch {writer.epoch} acknowledged a commit that {', '.join(lacking)} do not hold",
        )

    def admits_clients(self, writer):
        self.volumes[writer.volume].writers.append((writer, monotonic()))
        self.check_leases(writer.volume)

    def check_leases(self, volume):
        writers = self.volumes[volume].writers
        for former, _ in writers[:-1]:
            until = lease.held_until(SIX_WAY, former.shipper.contacts) or 0
            for later, admitted in writers:
                self._check(
                    later.epoch <= former.epoch or until <= admitted,
                    11,
                    f"epoch {later.epoch} admitted clients {until - admitted:.2f} s before the "
                    f"lease of epoch {former.epoch} ended",
                )

    # --- storage nodes ---------------------------------------------------------------------------

    def observe(self, node, volumes):
        """Check the copies of a node that has just taken a step."""
        for volume, segment in volumes:
            copy = self.volumes[volume].copies.get(node) if volume in self.volumes else None
            if copy is None or copy.state is not segment.state or copy.segment is not segment:
                self._check_copy(node, volume, segment, copy)
            elif segment.shared.gc_horizon > copy.gc_horizon:
                self._check_gc_horizon(node, copy)

    def forget(self, node, volume=None):
        """Note that a node has lost its copy of a volume, or of all."""
        for name, known in self.volumes.items():
            if volume in {None, name}:
                known.copies.pop(node, None)

    def branched(self, volume, parent, lineage):
        if volume not in self.volumes:
            point, of_parent = lineage.last.start, self.volumes[parent]
            log = self._log(parent, lineage.below(point))[: point - LOG_START]
            held = {node: min(lsn, point) for node, lsn in of_parent.held.items()}
            logs = {epoch: log for epoch, _ in lineage.entries[:-1]}
            self.volumes[volume] = _Volume(logs=logs, acknowledged=bytes(log), held=held)

    def _check_copy(self, node, volume, segment, before):
        known, state = self.volumes[volume], segment.state
        known.copies[node] = _Copy(state, segment.joining, segment, monotonic())
        if before and before.segment is segment and not before.is_joining:
            known.copies[node].sound_since = before.sound_since
        known.held[node] = max(known.held.get(node, 0), state.scl)
        former = before.state if before else None
        is_same = former and before.segment is segment and former.lineage == state.lineage
        start = max(state.start, former.scl if is_same else 0)
        if start < state.scl:
            log = self._log(volume, state.lineage)
            try:
                stored = segment.reader.read(start, state.scl)
            except BorealError as error:
                stored = error.message
            self._check(
                stored == log[start - LOG_START : state.scl - LOG_START],
                3,
                f"{node} does not hold the WAL of its lineage {state.lineage} from "
                f"{format_lsn(start)} to {format_lsn(state.scl)}"
                + (f": {stored}" if isinstance(stored, str) else ""),
            )
        if not segment.joining:
            self._note_promises(node, known, state)
        if former and not before.is_joining:
            self._check_promises(node, former, state)
        if former and state.start > former.start:
            self._check_deletion(node, known, state.start)
        if segment.metadata.pages and not segment.joining:
            self._check_pages(node, volume, segment)
        if not is_same or before.is_joining != segment.joining:
            self._check_quorum(volume, with_recoveries=True)
        if before and before.is_joining and not segment.joining:
            self._check_joined(node, volume)

    def _note_promises(self, node, known, state):
        known.promises.setdefault(state.promised, set()).add(node)
        under = state.lineage.last.epoch, node
        known.adoptions[under] = max(known.adoptions.get(under, 0), state.scl)

    def _check_promises(self, node, former, state):
        self._check(
            state.promised >= former.promised,
            3,
            f"{node} has forgotten its promise to epoch {former.promised}",
        )
        self._check(
            not (former.fenced and state.lineage == former.lineage and state.scl > former.scl),
            3,
            f"{node} has taken WAL after its promise to epoch {former.promised}",
        )
        self._check(
            state.membership_epoch >= former.membership_epoch,
            25,
            f"{node} has forgotten membership epoch {former.membership_epoch}",
        )

    def _check_gc_horizon(self, node, copy):
        copy.gc_horizon = horizon = copy.segment.shared.gc_horizon
        self._check(
            horizon <= self._first_record
            or any(horizon <= each <= copy.state.scl for each in self.record_ends),
            8,
            f"{node} has its GC horizon at {format_lsn(horizon)}, in a record that it has in part",
        )

    def _counting(self, volume, members):
        """The copies of those of `members` that count for a quorum, or will after a restart."""
        copies = self.volumes[volume].copies
        return {x: copies[x] for x in members if x in copies and not copies[x].is_joining}

    def _check_joined(self, node, volume):
        """Check the quorums that a rebuilt copy or a new member makes possible."""
        known, members = self.volumes[volume], self._fleet.members()
        counting = self._counting(volume, members)
        free = [x for x, copy in counting.items() if copy.state.promised < known.fenced_epoch]
        self._check(
            len(free) <= _MINORITY,
            3,
            f"{', '.join(free)} count without the promise to epoch {known.fenced_epoch}",
        )
        if node not in members:
            return
        self._check(
            counting[node].state.membership_epoch >= known.counted_epoch,
            25,
            f"{node} counts without enforcing membership epoch {known.counted_epoch}",
        )
        for (_, membership_epoch), promised in known.acknowledged_under.items():
            self._check(
                membership_epoch >= members[node]
                or self._holds(volume, counting[node].state, promised),
                25,
                f"{node} counts without what was acknowledged before it was a member",
            )
        known.counted_epoch = max(known.counted_epoch, members[node])
        self._check_former_lists(volume)
        self._check_silence(volume, counting)

    def _check_former_lists(self, volume):
        for epoch, members in self._fleet.member_lists.items():
            accepting = [
                node
                for node in self._counting(volume, members)
                if epoch < self.volumes[volume].counted_epoch
                and what_if.accepts_members(self._fleet.machines[node].volumes, volume, epoch)
            ]
            self._check(
                len(accepting) <= _MINORITY,
                25,
                f"{', '.join(accepting)} accept membership epoch {epoch} after its end",
            )

    def _check_silence(self, volume, counting):
        for writer, _ in self.volumes[volume].writers:
            left_s = (lease.held_until(SIX_WAY, writer.shipper.contacts) or 0) - monotonic()
            silent = [
                node
                for node, copy in counting.items()
                if self._fleet.machines[node].is_up
                and max(0, lease.LEASE_S - copy.segment.writer_silent_s) < left_s
            ]
            self._check(
                len(silent) < SIX_WAY.write,
                11,
                f"{', '.join(silent)} would understate the lease of epoch {writer.epoch}",
            )

    def _check_quorum(self, volume, *, with_recoveries):
        """Any four members that answer a fence must include one with every acknowledged commit,
        and a recovery must choose such a one.
        """
        known = self.volumes[volume]
        states = {
            x: copy.state for x, copy in self._counting(volume, self._fleet.members()).items()
        }
        lacking = [x for x in states if not self._holds(volume, states[x], known.acknowledged)]
        self._check(
            len(lacking) <= _MINORITY,
            1,
            f"{', '.join(lacking)} count for the quorum without the commits that were acknowledged "
            f"up to {format_lsn(LOG_START + len(known.acknowledged))}",
        )
        if lacking and with_recoveries:
            for source, quorum in what_if.recovery_sources(states).items():
                self._check(
                    source not in lacking,
                    1,
                    f"a recovery from {', '.join(quorum)} would take the WAL of {source}, which "
                    "lacks acknowledged commits",
                )

    def _holds(self, volume, state, promised):
        if state.scl - LOG_START < len(promised):
            return False
        return self._log(volume, state.lineage).startswith(promised)

    def _check_deletion(self, node, known, start):
        self._check(
            start - LOG_START <= len(known.acknowledged),
            8,
            f"{node} deleted WAL up to {format_lsn(start)}, which is not durable",
        )
        with_pages = self._fleet.with_pages
        holders = sorted(each for each in with_pages if known.held.get(each, 0) >= start)
        self._check(
            len(holders) >= min(SIX_WAY.write, self._fleet.page_copies),
            8,
            f"{node} deleted WAL up to {format_lsn(start)}, which of the nodes with pages only "
            f"{', '.join(holders)} ever held",
        )

    def _check_pages(self, node, volume, segment):
        process = self._fleet.machines[node].pages
        lowest = process.of(volume).lowest
        self._check(
            segment.state.start <= lowest,
            8,
            f"{node} has its pages as of {format_lsn(lowest)}, but its WAL only from "
            f"{format_lsn(segment.state.start)}",
        )
        if base := segment.metadata.base:
            try:
                process.of(base.volume).check_readable(base.lsn)
            except BorealError as error:
                self._fail(Violation(15, f"{node} lacks the parent of a branch: {error.message}"))


def _last_record_start(log):
    """Find the start of the last record of `log`, to which the next one is linked."""
    return [*WalDecoder(LOG_START).feed(bytes(log))][-1].start
