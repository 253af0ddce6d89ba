"""The state machine of a member of a global cluster. Pure.

Each function takes a `Membership` and the `Facts` of the moment, and returns the next durable
`Step`. The caller commits it before anything acts on it, so a crash only repeats a step.
- A term has one primary: only the region whose number it has opens it, except that a switchover
  opens it on the target's behalf.
- A member that learns of a later term is deposed in that same step. It takes that term's WAL only
  after its volume was compared, and `volume_term` is raised before the first byte.
- A switchover can be undone until the record names the target, and that is committed only when the
  target has the sealed volume's whole WAL.
- A diverged volume is replaced only after a snapshot of it exists.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from boreal.errors import BadUsage, NotNow, Refused
from boreal.model.cluster_id import rewound
from boreal.model.regions import describe_role, region_number
from boreal.quorum.terms import Term, next_term, term_of, term_start
from boreal.rpc.generated.region_messages_pb2 import Joined
from boreal.rpc.generated.regions_pb2 import GlobalCluster
from boreal.rpc.generated.replicator_pb2 import MemberReport
from boreal.types import Epoch, Lsn, format_lsn
from control_plane.cluster.events import EventKind
from control_plane.cluster.membership import HANDING_OVER, Change, Membership, Stage
from control_plane.regions import records

_SNAPSHOT_PREFIX: Final = "unplanned-global-failover-"
_UID_DIGITS: Final = 5
"""How many digits of the uid go into a diverged volume's snapshot name; no more fit."""


class Writer(Enum):
    """The status of the cluster's assigned writer."""

    NONE = "none"
    """No writer is assigned, or it has ended or is lost."""
    CHANGING = "changing"
    """The writer does not serve yet, or is stepping down for another instance."""
    SERVING = "serving"


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """The observations from which, together with the `Membership`, a member's next step follows."""

    region: str
    uid: str
    """The uid of the member's cluster (ClusterSpec.uid)."""
    new_uid: str
    """A fresh unique identifier, for a step that needs one."""
    now_ms: int = 0
    volume: str = ""
    """The id of the cluster's volume; empty if it has none."""
    allocated: Epoch = Epoch(0)  # noqa: RUF009 - an int
    """The highest epoch that this control plane knows to have given out for the volume."""
    promised: Epoch = Epoch(0)  # noqa: RUF009 - an int
    """The highest epoch that the volume's storage nodes report having promised."""
    no_quorum: str = ""
    """Why the storage nodes could not recover the volume now; empty if they could."""
    writer: Writer = Writer.NONE
    sealer: str = ""
    """The incarnation of the replicator that could try to seal the volume now; empty if none."""
    sealer_lost: bool = False
    """Whether another replicator has replaced the one in `Membership.sealer`."""
    report: MemberReport | None = None
    """The replicator's last report on the member, which may be about an earlier task."""
    durable_lsn: Lsn = Lsn(0)  # noqa: RUF009 - an int
    overdue: bool = False
    """Whether the membership has been in its stage for longer than a switchover's step timeout."""
    snapshot_exists: bool = False
    """Whether the snapshot that `Membership.snapshot_uid` names has its volume."""
    primary_serves: bool = False
    """Whether the primary has said that its writer serves in the record's term."""


@dataclass(frozen=True, slots=True)
class Step:
    """The next membership, and the events to be committed with it."""

    membership: Membership
    events: tuple[tuple[EventKind, str], ...] = ()


def snapshot_name(uid: str) -> str:
    """The name of the snapshot of a diverged volume."""
    return _SNAPSHOT_PREFIX + uid[:_UID_DIGITS]


# --- joining and leaving -------------------------------------------------------------------------


def found(old: Membership, record: GlobalCluster, facts: Facts) -> Step:
    """Return the step that makes a standalone cluster the primary of a global cluster.

    `record` names the cluster already; its term is set here.
    """
    record = records.revised(record)
    record.generation += 1
    record.term = term_of(max(old.floor, facts.allocated, facts.promised))
    record.handover_volume, record.handover_lsn = "", 0
    new = Membership(
        stage=Stage.PRIMARY,
        record=record,
        volume_term=Term(record.term),
        floor=old.floor,
        cluster_id=old.cluster_id,
    )
    return _step(new, EventKind.GLOBAL_JOINED, f"it is {_role(record, primary=True)}")


def _role(record: GlobalCluster, *, primary: bool) -> str:
    return describe_role(
        record.name, record.primary, primary=primary, read_replicas=record.read_replicas
    )


def joined(answer: Joined, own_fleet: str) -> Step:
    """Return the step that makes a cluster a secondary, once the primary has accepted it."""
    record, foreign = answer.record, answer.fleet != own_fleet
    new = Membership(
        stage=Stage.SEEDING,
        record=record,
        cluster_id=answer.cluster_id,
        fleet=answer.fleet if foreign else "",
        master_password=answer.master_password if foreign else "",
    )
    message = f"it is {_role(record, primary=False)}"
    if not record.read_replicas:
        message += f", whose primary is in {record.primary}"
    return _step(new, EventKind.GLOBAL_JOINED, message)


def seeded(old: Membership, volume: str, epoch: Epoch) -> Step:
    """Return the step by which a secondary follows on a newly seeded volume.

    The volume's lineage ends with `epoch`. Raises Refused if that is of a later term.
    """
    if term_of(epoch) > old.term:
        raise Refused(f"volume {volume} was seeded from a primary that this region does not know")
    # A change of the term gives up a seeding, so the volume is of the record's.
    new = replace(
        old,
        stage=Stage.FOLLOWING,
        volume_term=old.term,
        floor=epoch,
        diverged=False,
        snapshot_uid="",
    )
    message = f"volume {volume} was seeded, and follows {old.record.primary}"
    return _step(new, EventKind.GLOBAL_FOLLOWING, message)


def remove_member(old: Membership, region: str, facts: Facts) -> Step:
    """Return the step by which the primary removes a secondary from the record.

    Raises NotNow during a switchover.
    """
    check_settled(old)
    record = records.without(old.record, region)
    if record.read_replicas and len(record.members) == 1:
        ended = records.without(record, facts.region)
        return detach(old, ended, facts, "its last read replica has left")
    enforce_rpo = old.enforce_rpo and len(record.members) > 1
    new = replace(old, record=record, enforce_rpo=enforce_rpo)
    kind = "read replica" if record.read_replicas else f"secondary of {record.name}"
    return _step(new, EventKind.GLOBAL_DETACHED, f"the {kind} in {region} has left")


def detach(old: Membership, last: GlobalCluster, facts: Facts, why: str) -> Step:
    """Return the step that makes a member independent. `last` is the newest record it knows."""
    new = Membership(record=last, floor=old.floor, cluster_id=old.cluster_id)
    message = f"it left {last.name}: {why}"
    if last.read_replicas:
        message = f"it is no longer {_role(old.record, primary=old.is_primary)}: {why}"
    is_last = old.is_primary and not last.members and last.term <= old.term
    if not is_last:  # the subscriptions in its catalogs go on elsewhere
        new = replace(new, cluster_id=facts.new_uid)
    if not old.is_primary:
        new = replace(new, floor=term_start(_own_term(old, facts)))
    elif not is_last:  # only a writer that starts applies another identity
        new = replace(new, floor=max(old.floor, facts.allocated))
        message += "; its writer restarts"
    if old.fleet:
        message += f"; its master password is now that of {facts.region}"
    return Step(new, (*_interrupted(old, why), (EventKind.GLOBAL_DETACHED, message)))


def check_settled(old: Membership) -> None:
    """Raise NotNow if this member must not change the global cluster's record now, because it is
    switching over or is no longer the primary.
    """
    if old.stage in HANDING_OVER:
        raise NotNow(f"a switchover of {old.record.name} to {old.to_region} is under way")
    if not old.is_primary:
        raise NotNow(f"the primary of {old.record.name} has moved to {old.record.primary}")


# --- records of other members --------------------------------------------------------------------


def learn(old: Membership, record: GlobalCluster, facts: Facts) -> Step | None:
    """Return the step that adopts another member's copy of the record; None unless it is newer."""
    if not old.is_member or record.uid != old.record.uid:
        return None
    if records.version(record) <= records.version(old.record):
        return None
    if not records.names(record, facts.region, facts.uid):
        return detach(old, record, facts, "another region has removed it")
    if record.term == old.term:
        return Step(replace(old, record=record))
    if record.primary == facts.region:
        return _take_over(old, record, facts)
    return _follow_term(old, record, facts)


def _follow_term(old: Membership, record: GlobalCluster, facts: Facts) -> Step:
    """Return the step that accepts another region as the primary of a new term."""
    stage = old.stage if old.diverged or not facts.volume else Stage.COMPARING
    new = replace(
        old,
        stage=stage,
        record=record,
        floor=max(old.floor, facts.allocated),
        sealer="",  # the replicator has another task, so a seal begins anew
        change=Change.NONE,
        enforce_rpo=False,
    )
    message = f"the primary of {record.name} is in {record.primary}, in term {record.term}"
    why = f"{record.primary} has become the primary"
    return Step(new, (*_interrupted(old, why), (EventKind.GLOBAL_PRIMARY_CHANGED, message)))


def _take_over(old: Membership, record: GlobalCluster, facts: Facts) -> Step | None:
    """Return the step that promotes this member, because a newer record names it the primary.

    Returns None if it has no volume.
    """
    if not facts.volume:
        return None  # its store was put back; it can only be detached
    if record.handover_volume != facts.volume or old.diverged:
        # The volume that had the former primary's WAL was replaced since, or may differ from it.
        return _promote_unplanned(old, record, facts)
    record = records.revised(record)
    if _highest_term(old, facts) >= record.term:  # a failover elsewhere came in between
        record.term = _own_term(replace(old, record=record), facts)
    new = replace(_promoted(old, record, Change.SWITCHOVER, facts), enforce_rpo=True)
    new = replace(new, end_lsn=Lsn(record.handover_lsn))
    message = f"from {old.record.primary} to {facts.region}, at {format_lsn(new.end_lsn)}"
    return _step(new, EventKind.GLOBAL_SWITCHOVER_STARTED, message)


def _interrupted(old: Membership, why: str) -> tuple[tuple[EventKind, str], ...]:
    if old.change is not Change.SWITCHOVER:
        return ()
    return ((EventKind.GLOBAL_SWITCHOVER_FAILED, f"given up: {why}"),)


# --- promotion -----------------------------------------------------------------------------------


def fail_over(old: Membership, facts: Facts) -> Step:
    """Return the step that makes a secondary the primary, with the WAL that its volume has.

    Raises BadUsage or NotNow.
    """
    check_failover(old, facts)
    return _promote_unplanned(old, old.record, facts)


def check_failover(old: Membership, facts: Facts) -> None:
    """Raise BadUsage or NotNow unless this member can become the primary by a failover."""
    _check_promotable(old)
    if old.is_primary and term_of(facts.promised) <= old.term:
        check_settled(old)
        raise BadUsage(f"{facts.region} has the primary of {old.record.name} already")
    if not facts.volume:
        raise NotNow(f"the secondary in {facts.region} has no complete copy of the data yet")
    if facts.no_quorum:
        raise NotNow(f"{facts.region} cannot take over: {facts.no_quorum}")


def _check_promotable(old: Membership) -> None:
    if old.record.read_replicas:
        raise BadUsage(
            "a cross-region read replica cannot become the primary; it can only be promoted to a "
            "cluster of its own"
        )


def _promote_unplanned(old: Membership, known: GlobalCluster, facts: Facts) -> Step:
    record = records.revised(known)
    record.term, record.primary = _own_term(replace(old, record=known), facts), facts.region
    record.handover_volume, record.handover_lsn = "", 0
    new = _promoted(old, record, Change.FAILOVER, facts)
    if old.cluster_id:  # its subscriptions would lack the changes in the lost commits
        new = replace(new, cluster_id=rewound(old.cluster_id, new.floor))
    lost = f"any commit made in {old.record.primary}"
    if old.has_wal_of_primary:
        complete_us = _report(old, facts).complete_unix_us
        new = replace(new, end_lsn=facts.durable_lsn, complete_unix_us=complete_us)
        lost = f"commits after {format_lsn(new.end_lsn)}"
    message = (
        f"from {old.record.primary} to {facts.region}, in term {record.term}; {lost} may be lost"
    )
    why = f"{facts.region} fails over"
    return Step(new, (*_interrupted(old, why), (EventKind.GLOBAL_FAILOVER_STARTED, message)))


def _promoted(old: Membership, record: GlobalCluster, change: Change, facts: Facts) -> Membership:
    term = Term(record.term)
    return Membership(
        stage=Stage.PROMOTING,
        record=record,
        volume_term=term,
        floor=term_start(term),
        change=change,
        from_region=old.record.primary,
        to_region=facts.region,
        started_ms=facts.now_ms,
        cluster_id=old.cluster_id,
        fleet=old.fleet,
        master_password=old.master_password,
    )


def _highest_term(old: Membership, facts: Facts) -> Term:
    epoch = max(old.floor, facts.allocated, facts.promised)
    return max(old.term, old.volume_term, term_of(epoch))


def _own_term(old: Membership, facts: Facts) -> Term:
    """Return a new term of this region, higher than all terms that the member knows."""
    return next_term(_highest_term(old, facts), region_number(facts.region))


# --- switchover ----------------------------------------------------------------------------------


def check_switchover(old: Membership, target: str, facts: Facts) -> None:
    """Raise BadUsage or NotNow unless the primary can hand over to `target`."""
    _check_promotable(old)
    records.get_member(old.record, target)
    check_settled(old)
    if target == facts.region:
        raise BadUsage(f"{target} has the primary of {old.record.name} already")
    if old.stage is Stage.PROMOTING or facts.writer is Writer.CHANGING or not facts.volume:
        raise NotNow(f"a writer is being started or replaced in {facts.region}")
    if term_of(facts.promised) > old.term:
        raise NotNow(f"the volume in {facts.region} has been fenced by a later term")
    if facts.no_quorum:
        raise NotNow(f"{facts.region} cannot hand over: {facts.no_quorum}")


def begin_switchover(old: Membership, target: str, target_volume: str, facts: Facts) -> Step:
    """Return the step that begins a switchover to `target`, so that the writer steps down.

    `target` has said that it follows with `target_volume`.
    """
    check_switchover(old, target, facts)
    new = replace(
        old,
        stage=Stage.YIELDING,
        change=Change.SWITCHOVER,
        from_region=facts.region,
        to_region=target,
        target_volume=target_volume,
        started_ms=facts.now_ms,
    )
    return _step(new, EventKind.GLOBAL_SWITCHOVER_STARTED, f"from {facts.region} to {target}")


def _advance_switchover(old: Membership, facts: Facts) -> Step | None:
    if term_of(facts.promised) > old.term:
        return _undo(old, "the volume has been fenced by a later term")
    if old.stage is Stage.YIELDING:
        return _await_writer(old, facts)
    if old.stage is Stage.SEALING:
        return _await_seal(old, facts)
    if _followed_to(_report(old, facts), old.to_region) >= old.end_lsn:
        return _hand_over(old)
    if facts.overdue:
        return _undo(old, f"{old.to_region} did not receive the last WAL in time")
    return None


def _await_writer(old: Membership, facts: Facts) -> Step | None:
    """Return the step to SEALING once the writer has stepped down, or has taken too long.

    A writer that does not step down is fenced by the seal, which keeps all its commits.
    """
    if facts.writer is not Writer.NONE and not facts.overdue:
        return None
    if facts.sealer:
        return Step(replace(_attempt_seal(old, facts), stage=Stage.SEALING))
    return _undo(old, "no replicator reports") if facts.overdue else None


def _await_seal(old: Membership, facts: Facts) -> Step | None:
    report = _report(old, facts)
    if _is_sealed(old, report):
        return Step(replace(old, stage=Stage.DRAINING, end_lsn=Lsn(report.end_lsn)))
    if facts.overdue:
        return _undo(old, facts.no_quorum or "the replicator did not seal the volume in time")
    return _retry_seal(old, facts)


def _followed_to(report: MemberReport, region: str) -> int:
    """Return a following secondary's durable LSN from the primary's report; -1 if not following."""
    states = (each for each in report.members if each.stage == each.FOLLOWING)
    return next((each.durable_lsn for each in states if each.region == region), -1)


def _undo(old: Membership, why: str) -> Step:
    return Step(replace(old, stage=Stage.PRIMARY, change=Change.NONE), _interrupted(old, why))


def _hand_over(old: Membership) -> Step:
    record = records.revised(old.record)
    record.term, record.primary = next_term(old.term, region_number(old.to_region)), old.to_region
    record.handover_volume, record.handover_lsn = old.target_volume, old.end_lsn
    new = replace(old, stage=Stage.COMPARING, record=record, enforce_rpo=False)
    message = (
        f"the primary of {record.name} is in {record.primary}, in term {record.term}; it has all "
        f"WAL, up to {format_lsn(old.end_lsn)}"
    )
    return _step(new, EventKind.GLOBAL_PRIMARY_CHANGED, message)


# --- sealing -------------------------------------------------------------------------------------


def _attempt_seal(old: Membership, facts: Facts) -> Membership:
    epoch = Epoch(max(old.floor, facts.allocated, facts.promised) + 1)
    return replace(old, floor=epoch, sealer=facts.sealer)


def _retry_seal(old: Membership, facts: Facts) -> Step | None:
    """Return the step that tries to seal the volume again under a new epoch, if that is due.

    An epoch makes one recovery plan, so each attempt and each replicator needs its own.
    """
    report = _report(old, facts)
    failed = report.result == MemberReport.SEAL_FAILED and report.seal_epoch == old.floor
    if (failed or facts.sealer_lost or not old.sealer) and facts.sealer and not facts.no_quorum:
        return Step(_attempt_seal(old, facts))
    return None


def _is_sealed(old: Membership, report: MemberReport) -> bool:
    return report.result == MemberReport.SEALED and report.seal_epoch == old.floor


# --- what time and reports bring -----------------------------------------------------------------


def advance(old: Membership, facts: Facts) -> Step | None:
    """Return the next step that follows from timeouts and reports alone; None if there is none."""
    if old.stage in HANDING_OVER:
        return _advance_switchover(old, facts)
    if old.is_primary:
        return _advance_primary(old, facts)
    if old.change is Change.SWITCHOVER and facts.primary_serves:
        return _completed(old)
    if old.stage in {Stage.FOLLOWING, Stage.COMPARING}:
        return _advance_secondary(old, facts)
    if old.stage in {Stage.SEALING_TAIL, Stage.SAVING_TAIL}:
        return _advance_tail(old, facts)
    return None


def _advance_primary(old: Membership, facts: Facts) -> Step | None:
    if old.stage is Stage.PROMOTING and facts.writer is Writer.SERVING:
        return _completed(replace(old, stage=Stage.PRIMARY))
    report = _report(old, facts)
    others = (each.region for each in old.record.members if each.region != facts.region)
    if not old.enforce_rpo and any(_followed_to(report, each) >= 0 for each in others):
        return Step(replace(old, enforce_rpo=True))
    return None


def _completed(old: Membership) -> Step:
    planned = old.change is Change.SWITCHOVER
    kind = EventKind.GLOBAL_SWITCHOVER_COMPLETED if planned else EventKind.GLOBAL_FAILOVER_COMPLETED
    message = f"the writer of {old.record.name} serves in {old.to_region}"
    return _step(replace(old, change=Change.NONE), kind, message)


def _advance_secondary(old: Membership, facts: Facts) -> Step | None:
    report, primary = _report(old, facts), old.record.primary
    if report.result == MemberReport.DIVERGED:
        return _diverge(old, facts, f"its WAL may differ from that of {primary}")
    if report.result == MemberReport.TOO_OLD:
        message = f"{primary} no longer keeps the WAL that comes next"
        return _step(replace(old, stage=Stage.RESEEDING), EventKind.GLOBAL_RESEEDING, message)
    # After a store was put back, the volume has promised what the store has forgotten.
    promised = term_of(facts.promised)
    if promised > old.term and promised % 256 == region_number(facts.region):
        return _diverge(old, facts, f"it has been written or sealed in term {promised}")
    adopted = promised == old.term and facts.promised > term_start(old.term)
    if old.stage is Stage.COMPARING and (report.result == MemberReport.CAN_FOLLOW or adopted):
        new = replace(old, stage=Stage.FOLLOWING, volume_term=old.term)
        return _step(new, EventKind.GLOBAL_FOLLOWING, f"volume {facts.volume} follows {primary}")
    return None


def _diverge(old: Membership, facts: Facts, why: str) -> Step:
    """Return the step that marks the volume as diverged, so that it is sealed and replaced.

    The seal gets a term of this region. In the primary's term, it would make the lineage claim that
    term if the volume is promoted after all, and `terms.can_follow` relies on such claims.
    """
    new = replace(
        old,
        stage=Stage.SEALING_TAIL,
        diverged=True,
        floor=term_start(_own_term(old, facts)),
        sealer="",
    )
    message = f"{why}; the volume is kept as a snapshot, and replaced"
    return _step(new, EventKind.GLOBAL_RESEEDING, message)


def _advance_tail(old: Membership, facts: Facts) -> Step | None:
    if old.stage is Stage.SEALING_TAIL:
        report = _report(old, facts)
        if not _is_sealed(old, report):
            return _retry_seal(old, facts)
        end = Lsn(report.end_lsn)
        return Step(replace(old, stage=Stage.SAVING_TAIL, end_lsn=end))
    if not facts.snapshot_exists:
        return None
    message = (
        f"the snapshot {snapshot_name(old.snapshot_uid)} has this region's WAL up to "
        f"{format_lsn(old.end_lsn)}, with the commits that did not reach {old.record.primary}"
    )
    return _step(replace(old, stage=Stage.RESEEDING), EventKind.GLOBAL_TAIL_SAVED, message)


def _report(old: Membership, facts: Facts) -> MemberReport:
    """The replicator's report on the member if it is about the present volume and term; else an
    empty one.
    """
    report = facts.report
    if report is not None and (report.volume_id, report.term) == (facts.volume, old.term):
        return report
    return MemberReport()


def _step(new: Membership, kind: EventKind, message: str) -> Step:
    return Step(new, ((kind, message),))
