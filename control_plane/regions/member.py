"""Runs one cluster's global cluster state machine: gathers facts, and commits `transitions`."""

from __future__ import annotations

import time
from collections.abc import Mapping
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Final

from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import Internal
from boreal.model.password_salt import salt_of, set_salt
from boreal.model.regions import member_region
from boreal.observability import logs
from boreal.quorum.terms import term_start
from boreal.rpc.generated.control_pb2 import VolumeCreatedRequest
from boreal.rpc.generated.region_messages_pb2 import Exchange
from boreal.rpc.generated.regions_pb2 import GlobalCluster
from boreal.rpc.generated.replicator_pb2 import MemberReport
from boreal.types import Epoch, InstanceName, Lsn
from control_plane import wire
from control_plane.catalog.store import Catalog, Entry, new_uid, now_ms
from control_plane.cluster.coordinator import STEP_DOWN_TIMEOUT_S
from control_plane.cluster.decide import no_writer_reason
from control_plane.cluster.events import Event, EventKind
from control_plane.cluster.holder_status import HolderStatus, holder_status
from control_plane.cluster.membership import Membership, Stage
from control_plane.cluster.view import ClusterView, InstanceState, Outcome
from control_plane.regions import records, transitions
from control_plane.regions.transitions import Facts, Step, Writer
from control_plane.replication.replicators import Replicators

SWITCHOVER_STEP_S: Final = 10.0
"""How long a region switchover may wait for the primary's volume to be sealed, and for the target
region to catch up, before it is undone.
"""
_SEAL_PAUSE_S: Final = 0.5
"""The shortest interval between two attempts to seal a volume."""
_MAX_STEPS: Final = 8
_TIMED: Final = frozenset(
    {
        EventKind.GLOBAL_SWITCHOVER_COMPLETED,
        EventKind.GLOBAL_SWITCHOVER_FAILED,
        EventKind.GLOBAL_FAILOVER_COMPLETED,
    }
)

_log = logs.Log()


@dataclass(slots=True, kw_only=True)
class Peer:
    """What this member knows of another one. In memory only."""

    heard: Exchange = field(default_factory=Exchange)
    """The other member's last message."""
    asked: bool = False
    """Whether a call to the other member has ended, successfully or not."""
    error: str = ""
    """Why the last call to the other member failed; empty if it did not."""


class Member:
    """One cluster in its role as a member of a global cluster. Nothing else changes that role."""

    def __init__(
        self, entry: Entry, region: str, catalog: Catalog, replicators: Replicators
    ) -> None:
        self.entry = entry
        self._fleet_region = region
        self.replicators = replicators
        self._catalog = catalog
        self.report: MemberReport | None = None
        """The replicator's last report on this member; None if there is none."""
        self.peers: dict[str, Peer] = {}
        """What is known of the other members, by their ClusterSpec.uid."""
        self._followed_settings: dict[str, str] | None = None
        self._stage_at = time.monotonic()
        self._sealed_at = float("-inf")

    @property
    def membership(self) -> Membership:
        """The cluster's membership, as last committed."""
        return self.entry.service.state.current.membership

    @property
    def record(self) -> GlobalCluster:
        """The member's copy of the global cluster's record."""
        return self.membership.record

    @property
    def region(self) -> str:
        """The region under which the record lists this member: the fleet's, or SAME_REGION."""
        if not self.membership.is_member:
            return self._fleet_region
        return member_region(self.record, self.entry.spec.uid, self._fleet_region)

    def peer(self, uid: str) -> Peer:
        """Return what is known of the other member with this uid, creating an empty entry if
        new.
        """
        return self.peers.setdefault(uid, Peer())

    def heard_of_primary(self) -> Exchange | None:
        """The last message of the primary, if it was sent in the record's term."""
        primary = records.member_in(self.record, self.record.primary)
        heard = self.peer(primary.uid).heard if primary else Exchange()
        current = heard.HasField("state") and heard.record.term == self.record.term
        return heard if current else None

    def follow_settings(self, settings: Mapping[str, str]) -> None:
        """Adopt the primary's server settings if they have changed. They arrive every second."""
        if dict(settings) != self._followed_settings:
            self.entry.service.follow_settings(settings, self.entry.spec.engine)
            self._followed_settings = dict(settings)

    def follow_password_salt(self, salt: str) -> None:
        """Adopt the primary's password salt if it has changed."""
        if salt != salt_of(self.entry.spec):
            spec = deepcopy(self.entry.spec)
            set_salt(spec, salt)
            self.entry.save(spec)

    # --- transitions -----------------------------------------------------------------------------

    def advance(self) -> None:
        """Commit every step of the membership's state machine that is due."""
        for _ in range(_MAX_STEPS):
            if not self.membership.is_member:
                return
            step = transitions.advance(self.membership, self.facts())
            if step is None:
                return
            self.commit(step)
        raise Internal("the steps of a global cluster's member do not come to rest")

    def learn(self, record: GlobalCluster) -> None:
        """Adopt another region's copy of the record if it is newer.

        Raises MalformedRequest if that copy is invalid.
        """
        if record.uid == self.record.uid and records.version(record) > records.version(self.record):
            records.check_received(record)
            if step := transitions.learn(self.membership, record, self.facts()):
                self.commit(step)

    def commit(self, step: Step) -> None:
        """Store the global cluster membership and events of `step`, and update orders, routes and
        tasks to match.
        """
        before = self.membership
        self.entry.service.state.save_membership(step.membership, now_ms(), *self._events(step))
        self._committed(before)

    def seeded(self, request: VolumeCreatedRequest) -> None:
        """Switch to the volume that the replicator has seeded. Idempotent.

        Raises Refused if the volume was given up.
        """
        volume, epoch = wire.seeded_volume(request)
        if self.entry.service.replica.is_seeded(volume):
            return
        before = self.membership
        step = transitions.seeded(before, volume, epoch)
        self.entry.service.state.enter_seeded_volume(
            step.membership, request.system_identifier, now_ms(), *self._events(step)
        )
        self.entry.restore = None
        self._committed(before)

    def _events(self, step: Step) -> list[Event]:
        now = now_ms()
        took_ms = max(0, now - self.membership.started_ms)
        snapshot = transitions.snapshot_name(step.membership.snapshot_uid)
        return [
            Event(
                unix_ms=now,
                kind=kind,
                instance=InstanceName(snapshot if kind is EventKind.GLOBAL_TAIL_SAVED else ""),
                message=message,
                took_ms=took_ms if kind in _TIMED else 0,
            )
            for kind, message in step.events
        ]

    def _committed(self, before: Membership) -> None:
        after = self.membership
        if after.stage is not before.stage:
            self._stage_at, self._followed_settings = time.monotonic(), None
        if after.sealer and after.floor != before.floor:
            self._sealed_at = time.monotonic()
        if (after.stage, after.term) != (before.stage, before.term):
            _log.info(
                "member of a global cluster",
                cluster=self.entry.spec.name,
                old=before.stage.value,
                new=after.stage.value,
                term=after.term,
                primary=after.record.primary,
            )
        for uid in self.peers.keys() - {each.uid for each in after.record.members}:
            del self.peers[uid]
        self.entry.service.coordinator.announce()

    # --- facts -----------------------------------------------------------------------------------

    def facts(self) -> Facts:
        """Gather the present observations from which the member's next transition is decided."""
        membership, view = self.membership, self.entry.service.coordinator.view()
        now, alive = time.monotonic(), self.replicators.alive()
        limit_s = STEP_DOWN_TIMEOUT_S if membership.stage is Stage.YIELDING else SWITCHOVER_STEP_S
        in_stage_s, primary = now - self._stage_at, self.heard_of_primary()
        return Facts(
            region=self.region,
            uid=self.entry.spec.uid,
            new_uid=new_uid(),
            now_ms=now_ms(),
            volume=view.volume or "",
            allocated=_allocated(view),
            promised=view.promised,
            no_quorum=no_writer_reason(view),
            writer=_writer(view),
            sealer=alive[0] if alive and now - self._sealed_at > _SEAL_PAUSE_S else "",
            sealer_lost=bool(alive) and membership.sealer != alive[0],
            report=self.report,
            durable_lsn=self._durable_lsn(),
            overdue=in_stage_s > limit_s and in_stage_s > stretched_s(limit_s),
            snapshot_exists=self._snapshot_exists(),
            primary_serves=primary is not None and primary.to_region != membership.record.primary,
        )

    def _durable_lsn(self) -> Lsn:
        """A lower bound of the end of a secondary's WAL."""
        known = [copy.vdl for copy in self.entry.service.storage.copies()]
        report = self.report
        if report is not None and report.volume_id == self.entry.service.state.current.volume:
            own = (each for each in report.members if each.region == self.region)
            known += (each.durable_lsn for each in own if each.stage == each.FOLLOWING)
        return Lsn(max(known, default=0))

    def _snapshot_exists(self) -> bool:
        uid = self.membership.snapshot_uid
        found = self._catalog.find(transitions.snapshot_name(uid)) if uid else None
        return found is not None and found.spec.uid == uid and not found.spec.pending


def _allocated(view: ClusterView) -> Epoch:
    writers = (*view.former_writers, *([view.writer] if view.writer else ()))
    promoted = term_start(view.replica.term) if view.replica else Epoch(0)
    return Epoch(max([view.creation_epoch, promoted, *(each.epoch for each in writers)]))


def _writer(view: ClusterView) -> Writer:
    if view.writer is None or holder_status(view, view.writer) is not HolderStatus.ALIVE:
        return Writer.NONE
    instance = view.instance(view.writer.instance)
    if instance is not None and instance.state is InstanceState.STOPPING:
        return Writer.NONE  # its transactions have ended
    settled = view.writer.outcome is Outcome.SERVED and view.switchover is None
    return Writer.SERVING if settled else Writer.CHANGING
