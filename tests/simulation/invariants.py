"""What must hold after every step of a simulated run. The numbers are those of ARCHITECTURE.md."""

from dataclasses import dataclass, field
from time import monotonic

from boreal.engines.postgres.wal import WalDecoder
from boreal.errors import BorealError
from boreal.quorum import SIX_WAY, SegmentState, lease
from boreal.types import format_lsn
from storage_node.log.joining import QUARANTINE_S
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


class Invariants:
    """Watches the writers and all copies. A breach calls `fail` with the `Violation`."""

    def __init__(self, fleet, fail):
        self._fleet, self._fail = fleet, fail
        self.volumes = {}
        self.commits = 0

    def _check(self, holds, invariant, what):
        if not holds:
            self._fail(Violation(invariant, what))

    # --- writers ---------------------------------------------------------------------------------

    def created(self, volume, wal):
        self.volumes[volume] = _Volume(logs={1: wal.data})

    def _log(self, volume, lineage):
        """The WAL that `lineage` stands for, as far as its last writer has written."""
        logs, (epoch, start) = self.volumes[volume].logs, lineage.last
        if epoch not in logs:  # the epoch of a recovery, whose writer has not begun
            logs[epoch] = self._log(volume, lineage.below(start))[: start - LOG_START]
        return logs[epoch]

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
        self._check_quorum(writer.volume)
        self._check_counted(writer, promised)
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
        if former and not before.is_joining:
            self._check(
                state.promised >= former.promised,
                3,
                f"{node} has forgotten its promise to epoch {former.promised}",
            )
        if former and state.start > former.start:
            self._check_deletion(node, known, state.start)
        if segment.metadata.pages and not segment.joining:
            self._check_pages(node, volume, segment)
        if not is_same or before.is_joining != segment.joining:
            self._check_quorum(volume)

    def _check_quorum(self, volume):
        """Any four members that answer a fence must include one with every acknowledged commit."""
        known = self.volumes[volume]
        lacking = [
            node
            for node in self._fleet.members()
            if (copy := known.copies.get(node))
            and not copy.is_joining
            and not self._holds(volume, copy.state, known.acknowledged)
        ]
        self._check(
            len(lacking) <= _MINORITY,
            1,
            f"{', '.join(lacking)} count for the quorum without the commits that were acknowledged "
            f"up to {format_lsn(LOG_START + len(known.acknowledged))}",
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
