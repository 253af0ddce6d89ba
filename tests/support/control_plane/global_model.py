"""Regions that run the real member transitions, around a model of volumes and replicators.

A volume is a list of commits and a promised epoch. Records travel late, twice or never, replicators
act on old tasks, and a crash of a control plane loses all but its membership.
"""

from __future__ import annotations

import itertools
from contextlib import suppress
from dataclasses import dataclass, field, replace
from random import Random

from boreal.errors import BadUsage, NotNow
from boreal.quorum.terms import term_of, term_start
from boreal.rpc.generated.region_messages_pb2 import Joined
from boreal.rpc.generated.regions_pb2 import GlobalCluster, Member, MemberState
from boreal.rpc.generated.replicator_pb2 import MemberReport
from control_plane.cluster.events import EventKind
from control_plane.cluster.membership import WRITING, Change, Membership, Stage
from control_plane.regions import records, transitions
from control_plane.regions.transitions import Facts, Writer

REGIONS = ("us-east-1", "us-west-2", "eu-west-1")


@dataclass(eq=False)
class Region:
    name: str
    membership: Membership = field(default_factory=Membership)
    volume: str = ""
    wal: list = field(default_factory=list)
    """Each commit as (term, number)."""
    promised: int = 1
    allocated: int = 1
    writer: int = 0
    """The epoch of a writer that runs, deposed or not."""
    task: tuple = (Membership(), "")
    """The membership and the volume as the replicator last heard of them."""
    replicator: str = "r0"
    result: MemberReport | None = None
    report: MemberReport | None = None
    """What the control plane last heard of `result`."""
    snapshots: list = field(default_factory=list)
    snapshot_exists: bool = False
    events: list = field(default_factory=list)


class GlobalModel:
    def __init__(self, seed, *, faults):
        """Without `faults` there is no failover, detach or reseeding."""
        self.random, self.faults = Random(seed), faults
        self.numbers = itertools.count(1)
        self.regions = {name: Region(name) for name in REGIONS}
        self.network, self.acknowledged, self.primaries = [], [], {}
        first, *others = self.regions.values()
        first.volume = "first"
        members = [Member(region=name, uid=name) for name in REGIONS]
        record = GlobalCluster(name="g", uid="g", primary=first.name, members=members)
        self.commit(first, transitions.found(first.membership, record, self.facts(first)))
        for each in others:
            self.commit(each, transitions.joined(Joined(record=first.membership.record), ""))

    def facts(self, region, *, overdue=False):
        membership = region.membership
        primary = self.primary_of(membership)
        return Facts(
            region=region.name,
            uid=region.name,
            new_uid="new",
            volume=region.volume,
            allocated=region.allocated,
            promised=region.promised,
            writer=Writer.SERVING if region.writer > membership.floor else Writer.NONE,
            sealer=region.replicator,
            sealer_lost=membership.sealer != region.replicator,
            report=region.report,
            overdue=overdue,
            snapshot_exists=region.snapshot_exists,
            primary_serves=primary is not None and primary.membership.change is Change.NONE,
        )

    def commit(self, region, step):
        if step is None:
            return
        region.membership = new = step.membership
        region.events += (kind for kind, _ in step.events)
        region.snapshot_exists &= new.stage is Stage.SAVING_TAIL
        if new.is_member:
            primary = self.primaries.setdefault(new.term, new.record.primary)
            assert primary == new.record.primary, "a term has two primaries"
            assert new.is_primary == (primary == region.name)
            assert new.volume_term <= new.term

    def primary_of(self, membership):
        """The region that serves this membership's term, if it still does."""
        primary = self.regions.get(membership.record.primary)
        serves = primary and primary.membership.is_primary
        return primary if serves and primary.membership.term == membership.term else None

    # --- control planes --------------------------------------------------------------------------

    def advance(self, region, overdue=False):
        if region.membership.is_member:
            facts = self.facts(region, overdue=overdue)
            self.commit(region, transitions.advance(region.membership, facts))
        if region.membership.stage is Stage.SAVING_TAIL and self.random.random() < 0.7:
            assert len(region.wal) == region.membership.end_lsn, "a sealed volume has grown"
            region.snapshots.append(list(region.wal))
            region.snapshot_exists = True

    def time_out(self, region):
        self.advance(region, overdue=True)

    def crash(self, region):
        region.report = None

    def send(self, region):
        self.network += ((region.membership.record, each) for each in self.regions.values())
        del self.network[:-12]

    def deliver(self, _):
        if self.network:
            self.learn(*self.random.choice(self.network))

    def learn(self, record, region):
        self.commit(region, transitions.learn(region.membership, record, self.facts(region)))

    def switchover(self, region):
        target = self.random.choice(list(self.regions.values()))
        follows = target.membership.stage is Stage.FOLLOWING
        if follows and self.primary_of(target.membership) is region:
            with suppress(BadUsage, NotNow):
                step = transitions.begin_switchover(
                    region.membership, target.name, target.volume, self.facts(region)
                )
                self.commit(region, step)

    def failover(self, region):
        if region.membership.is_member:
            with suppress(BadUsage, NotNow):
                self.commit(region, transitions.fail_over(region.membership, self.facts(region)))

    def remove(self, region):
        other = self.random.choice([each for each in REGIONS if each != region.name])
        if region.membership.is_member and records.member_in(region.membership.record, other):
            with suppress(NotNow):
                step = transitions.remove_member(region.membership, other, self.facts(region))
                self.commit(region, step)

    # --- writers ---------------------------------------------------------------------------------

    def start_writer(self, region):
        membership = region.membership
        if membership.stage in WRITING:
            epoch = max(membership.floor, region.allocated, region.promised) + 1
            assert term_of(epoch) == membership.term, "an epoch outside the own term"
            region.writer = region.allocated = region.promised = epoch
            self.write(region)

    def write(self, region):
        if region.writer == region.promised:
            region.wal.append((term_of(region.writer), next(self.numbers)))
            self.acknowledged.append(region.wal[-1])

    def stop_writer(self, region):
        region.writer = 0

    # --- replicators -----------------------------------------------------------------------------

    def restart_replicator(self, region):
        region.replicator, region.result = f"r{next(self.numbers)}", None

    def heartbeat(self, region):
        region.report = region.result
        region.task = region.membership, region.volume

    def replicate(self, region):
        task, volume = region.task
        if volume != region.volume or not task.is_member:
            return
        report = MemberReport(volume_id=volume, term=task.term)
        primary = self.primary_of(task)
        if task.stage in {Stage.SEALING, Stage.DRAINING, Stage.SEALING_TAIL}:
            self._seal(region, task, report)
        elif task.stage is Stage.COMPARING:
            self._compare(region, task, primary, report)
        elif primary and task.stage is Stage.FOLLOWING:
            self._follow(region, task, primary, report)
        elif primary and task.stage in {Stage.SEEDING, Stage.RESEEDING}:
            self._seed(region, task, primary)
        for each in self.regions.values():
            heard = each.task[0]
            current = each.task[1] == each.volume and self.primary_of(heard) is region
            if current and heard.stage is Stage.FOLLOWING and term_of(each.promised) <= heard.term:
                report.members.add(
                    region=each.name, stage=MemberState.FOLLOWING, durable_lsn=len(each.wal)
                )
        region.result = report

    def _seal(self, region, task, report):
        last = region.result
        if last and last.seal_epoch == task.floor:
            report.result, report.end_lsn = last.result, last.end_lsn
        elif task.sealer != region.replicator:
            return
        elif task.floor <= region.promised or self.random.random() < 0.1:
            report.result = MemberReport.SEAL_FAILED
        else:
            region.promised = task.floor
            report.result, report.end_lsn = MemberReport.SEALED, len(region.wal)
        report.seal_epoch = task.floor

    def _compare(self, region, task, primary, report):
        if term_start(task.term) < region.promised:
            return
        region.promised = term_start(task.term)
        if primary and primary.wal and primary.wal[-1][0] == task.term:
            is_prefix = region.wal == primary.wal[: len(region.wal)]
            report.result = MemberReport.CAN_FOLLOW if is_prefix else MemberReport.DIVERGED

    def _follow(self, region, task, primary, report):
        if term_of(region.promised) > task.volume_term:
            return  # fenced
        assert region.wal == primary.wal[: len(region.wal)], "it follows a primary that differs"
        if self.faults and self.random.random() < 0.05:
            report.result = MemberReport.TOO_OLD
        region.wal += primary.wal[len(region.wal) :][: self.random.randint(1, 8)]

    def _seed(self, region, task, primary):
        membership = region.membership
        if (membership.stage, membership.term) != (task.stage, task.term):
            return  # that volume was given up
        region.volume = f"v{next(self.numbers)}"
        region.wal = primary.wal[: self.random.randint(0, len(primary.wal))]
        epoch = term_start(region.wal[-1][0]) + 1 if region.wal else 1
        region.promised, region.allocated, region.writer = epoch, 1, 0
        self.commit(region, transitions.seeded(membership, region.volume, epoch))

    # --- runs ------------------------------------------------------------------------------------

    def run(self, steps):
        weights = {
            **dict.fromkeys((self.advance, self.heartbeat, self.replicate, self.deliver), 12),
            **dict.fromkeys((self.send, self.write, self.switchover), 5),
            **dict.fromkeys((self.start_writer, self.stop_writer), 3),
            **dict.fromkeys((self.crash, self.restart_replicator, self.time_out), 1),
            **({self.failover: 1, self.remove: 0.1} if self.faults else {}),
        }
        regions = list(self.regions.values())
        for action in self.random.choices(list(weights), list(weights.values()), k=steps):
            action(self.random.choice(regions))

    def heal(self):
        """Let everything arrive until one primary writes and all members have its WAL."""
        self.faults, regions = False, list(self.regions.values())
        for _ in range(100):
            for one, other in itertools.permutations(regions, 2):
                self.learn(one.membership.record, other)
            for each in regions:
                if each.membership.stage not in WRITING:
                    self.stop_writer(each)
                elif each.writer <= each.membership.floor:
                    self.start_writer(each)
                self.heartbeat(each)
                self.replicate(each)
                self.heartbeat(each)
                self.advance(each)
            if self._is_calm():
                return
        raise AssertionError([replace(each, wal=len(each.wal), events=[]) for each in regions])

    def _is_calm(self):
        members = [each for each in self.regions.values() if each.membership.is_member]
        if not members:
            return True
        primary = self.primary_of(members[0].membership)
        if primary is None:  # two members have removed one another: a user must choose
            for each in members:
                if not self.regions[each.membership.record.primary].membership.is_member:
                    self.failover(each)
            return not any(each.volume for each in members)
        return all(
            each.wal == primary.wal
            and each.membership.record == primary.membership.record
            and each.membership.stage is (Stage.PRIMARY if each is primary else Stage.FOLLOWING)
            and each.membership.change is Change.NONE
            for each in members
        )

    def count(self, kind: EventKind):
        return sum(each.events.count(kind) for each in self.regions.values())
