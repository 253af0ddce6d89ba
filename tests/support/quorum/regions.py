"""A global cluster of two or three regions, in one thread.

Goal: show that terms and `can_follow` keep every volume consistent through switchovers, failovers
and rejoins, and that no acknowledged record vanishes.

Method: each region has six nodes under the rules of boreal.quorum, and a model of its control plane
(docs/internals/regions.md). A seed picks the actions. Records of the global cluster arrive late or
never, so regions are promoted at once and former primaries go on writing. Replicators run side by
side, and keep the task that they started with for ever. A breach raises `Violation`:
- a node truncates a record that it has indexed, or a recovery lacks one that was durable;
- a switchover loses an acknowledged record;
- after a calm the regions differ, or an acknowledged record is in neither them nor a snapshot.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import count
from typing import NamedTuple

from boreal.quorum import SIX_WAY, Lineage, SegmentState, terms
from boreal.quorum.terms import Term, next_term, term_of, term_start
from boreal.types import Epoch, NodeName
from tests.support.quorum.region_volume import (
    FIRST_EPOCH,
    NODES,
    Appender,
    Final,
    Log,
    Recovery,
    Violation,
    Volume,
)

_ALL = 1_000_000


class RegionRules:
    """The rules between regions. A test of the simulator plugs in a subclass with one wrong."""

    switchover_seals = True
    switchover_waits = True

    def first_epoch(self, term: Term, highest: Epoch) -> Epoch:
        return Epoch(term_start(term) + 1)

    def deposed_by(self, promised: Epoch, term: Term) -> bool:
        return term_of(promised) > term

    def fence(
        self, volume: Volume, term: Term, nodes: Sequence[NodeName]
    ) -> dict[NodeName, SegmentState]:
        return volume.fence(term_start(term), nodes)

    def can_follow(self, fenced: Collection[SegmentState], term: Term, source: Lineage) -> bool:
        return terms.can_follow(fenced, term, source)


class Record(NamedTuple):
    """What the regions tell each other."""

    term: Term
    primary: int
    promised: Log = ()
    """Only for the check: what was acknowledged before a switchover."""
    former_term: Term = Term(0)


class Stage(Enum):
    PRIMARY = auto()
    SWITCHING_OVER = auto()
    COMPARING = auto()
    FOLLOWING = auto()
    DIVERGED = auto()
    RESEEDING = auto()


@dataclass(slots=True, kw_only=True)
class Replicator:
    """One incarnation, with the task that it got at its start."""

    volume: Volume
    term: Term
    volume_term: Term
    fenced: dict[NodeName, SegmentState] = field(default_factory=dict)
    appender: Appender | None = None


@dataclass(slots=True, kw_only=True)
class Region:
    number: int
    record: Record
    volume: Volume
    stage: Stage
    volume_term: Term = Term(0)  # noqa: RUF009
    last_epoch: Epoch = FIRST_EPOCH
    present: Sequence[NodeName] = NODES
    """The nodes that most calls reach, for now."""
    recoveries: list[Recovery] = field(default_factory=list)
    replicators: list[Replicator] = field(default_factory=list)
    snapshots: list[Log] = field(default_factory=list)


class GlobalSimulation:
    """The world. Each public method but `settle` is an action of one region."""

    def __init__(self, rng: random.Random, regions: int, rules: RegionRules) -> None:
        self._rng, self._rules = rng, rules
        self._numbers = count(1)
        self._calm = False
        base = Final((0,), Lineage.of([(FIRST_EPOCH, 0)]))
        self._final = {Term(0): [base]}
        """By term: each state in which its primary's replicator may have read the volume."""
        self._records = [Record(Term(0), 0)]
        self.acknowledged: set[int] = set()
        self.seen = Counter[str]()
        """How often each outcome occurred, so that a test can tell that it does."""
        self.regions = [
            Region(number=n, record=self._records[0], volume=Volume(base), stage=Stage.FOLLOWING)
            for n in range(regions)
        ]
        self.regions[0].stage = Stage.PRIMARY
        self.replace_writer(self.regions[0])

    # --- chance

    def _chance(self, probability: float) -> bool:
        return not self._calm and self._rng.random() < probability

    def _recent[T](self, items: Sequence[T]) -> T:
        """Mostly the last one."""
        return self._rng.choice(items[-4:]) if self._chance(0.25) else items[-1]

    def _reach(self, region: Region) -> Sequence[NodeName]:
        if self._chance(0.1):
            return self._rng.sample(NODES, self._rng.randint(1, 3))
        if self._chance(0.1):  # what only these hold goes unnoticed for longest
            return [name for name in NODES if name not in region.present]
        return region.present

    def _most(self) -> int:
        return self._rng.randint(0, 2) if self._chance(0.4) else _ALL

    def lose_nodes(self, region: Region) -> None:
        region.present = self._rng.sample(NODES, self._rng.choice((4, 4, 5, 6)))

    # --- writers

    def replace_writer(self, region: Region) -> None:
        """A failover within the primary region; it also undoes a switchover."""
        if region.stage in {Stage.PRIMARY, Stage.SWITCHING_OVER}:
            region.stage = Stage.PRIMARY
            self._recover_in_term(region, writes=True)

    def _recover_in_term(self, region: Region, *, writes: bool) -> None:
        promised, term = region.volume.highest_promised(region.present), region.record.term
        if self._rules.deposed_by(promised, term):
            raise Violation(f"region {region.number} is the primary of a fenced volume")
        highest = max(region.last_epoch, promised)
        epoch = max(Epoch(highest + 1), self._rules.first_epoch(term, highest))

        def publish(final: Final) -> None:
            self._final.setdefault(term, []).append(final)
            self.acknowledged.update(final.log)

        self._recover(region, epoch, publish, writes=writes).must_have = region.record.promised

    def _recover(
        self, region: Region, epoch: Epoch, on_durable: Callable[[Final], None], *, writes: bool
    ) -> Recovery:
        region.last_epoch = epoch
        recovery = Recovery(volume=region.volume, epoch=epoch, on_durable=on_durable, writes=writes)
        region.recoveries.append(recovery)
        return recovery

    def write(self, region: Region) -> None:
        """A writer or a seal of this region, present or past, takes its next step."""
        if not region.recoveries:
            return
        recovery = self._recent(region.recoveries)
        if recovery.appender is not None and recovery.done and recovery.writes:
            recovery.appender.log += (next(self._numbers),)
        recovery.step(self._reach(region), self._most())

    # --- control planes

    def hear(self, region: Region) -> None:
        """Some record arrives, perhaps long after it was sent."""
        record = max(self._records) if self._calm else self._recent(self._records)
        if record.term > region.record.term:
            self._take(region, record)

    def _take(self, region: Region, record: Record) -> None:
        region.record = record
        if record.primary == region.number:
            if term_of(region.last_epoch) >= record.term:  # it has sealed its volume in that term
                region.record = Record(_own_term(region), region.number)
                self._records.append(region.record)
            elif region.volume_term != record.former_term:  # a failover elsewhere came between
                region.record = record._replace(promised=())
            region.stage, region.volume_term = Stage.PRIMARY, region.record.term
            self.replace_writer(region)
        elif region.stage not in {Stage.DIVERGED, Stage.RESEEDING}:
            region.stage = Stage.COMPARING

    def _open_term(self, region: Region, primary: Region, promised: Log = ()) -> None:
        known = region.record.term
        record = Record(next_term(known, primary.number + 1), primary.number, promised, known)
        self._records.append(record)
        self._take(region, record)

    def fail_over(self, region: Region) -> None:
        if region.stage not in {Stage.PRIMARY, Stage.SWITCHING_OVER}:
            self.seen["failover"] += 1
            self._open_term(region, region)

    def begin_switchover(self, region: Region) -> None:
        if region.stage is Stage.PRIMARY:
            region.stage = Stage.SWITCHING_OVER
            if self._rules.switchover_seals:
                self._recover_in_term(region, writes=False)

    def end_switchover(self, region: Region) -> None:
        target, seal = self._rng.choice(self.regions), region.recoveries[-1]
        if (
            seal.done
            and target.stage is Stage.FOLLOWING
            and target.volume_term == region.record.term
            and (target.volume.durable == region.volume.durable or not self._rules.switchover_waits)
        ):
            self.seen["switchover"] += 1
            self._open_term(region, target, region.volume.durable)
            for former in region.recoveries:
                former.on_durable = _refusing_more_than(region.volume.durable)

    def advance(self, region: Region) -> None:
        """The control plane takes the next step of a switchover or a reseeding."""
        if region.stage is Stage.SWITCHING_OVER:
            self.end_switchover(region)
        elif region.stage is Stage.DIVERGED:
            self._keep_tail(region)
        elif region.stage is Stage.RESEEDING and region.record.term in self._final:
            region.volume = Volume(self._final[region.record.term][-1])
            region.stage, region.volume_term = Stage.FOLLOWING, region.record.term
            region.last_epoch = FIRST_EPOCH

    def _seal_diverged(self, region: Region) -> None:
        highest = max(region.last_epoch, region.volume.highest_promised(region.present))
        epoch = self._rules.first_epoch(_own_term(region), highest)
        self._recover(region, epoch, lambda _: None, writes=False)

    def _keep_tail(self, region: Region) -> None:
        if region.recoveries[-1].done:
            region.snapshots.append(region.volume.durable)
            region.stage = Stage.RESEEDING
        elif self._chance(0.1):
            self._seal_diverged(region)

    def outlast_retention(self, region: Region) -> None:
        if region.stage is Stage.FOLLOWING:
            region.stage = Stage.RESEEDING

    # --- replicators

    def start_replicator(self, region: Region) -> None:
        """Those before it go on."""
        if region.stage in {Stage.COMPARING, Stage.FOLLOWING}:
            region.replicators.append(
                Replicator(
                    volume=region.volume, term=region.record.term, volume_term=region.volume_term
                )
            )

    def replicate(self, region: Region) -> None:
        """A replicator of this region, present or past, takes its next step."""
        task = region.volume, region.record.term, region.volume_term
        if not region.replicators or _task_of(region.replicators[-1]) != task:
            self.start_replicator(region)
        if region.replicators:
            replicator = self._recent(region.replicators)
            if replicator.volume_term < replicator.term:
                self._compare(region, replicator)
            elif replicator.term in self._final:
                self._follow(region, replicator)

    def _follow(self, region: Region, replicator: Replicator) -> None:
        final, appender = self._recent(self._final[replicator.term]), replicator.appender
        if appender is None or len(final.log) > len(appender.log):
            if appender is None or final.lineage != appender.lineage:
                appender = Appender(volume=replicator.volume, lineage=final.lineage, log=())
            appender.log, replicator.appender = final.log, appender
        appender.ship(self._reach(region), self._most())

    def _compare(self, region: Region, replicator: Replicator) -> None:
        term = replicator.term
        replicator.fenced |= self._rules.fence(replicator.volume, term, self._reach(region))
        if len(replicator.fenced) < SIX_WAY.write or term not in self._final:
            return
        source = self._final[term][-1].lineage
        if source.last.epoch < self._rules.first_epoch(term, Epoch(0)):
            return
        follows = self._rules.can_follow(replicator.fenced.values(), replicator.volume_term, source)
        if (region.stage, region.volume, region.record.term) != (
            Stage.COMPARING,
            replicator.volume,
            term,
        ):
            return  # the control plane ignores a report for another task
        self.seen["in place" if follows else "diverged"] += 1
        if follows:
            region.stage, region.volume_term = Stage.FOLLOWING, term
        else:
            region.stage = Stage.DIVERGED
            self._seal_diverged(region)

    # --- the calm after

    def settle(self) -> None:
        """Without faults, all must come to follow one primary."""
        self._calm = True
        for region in self.regions:
            region.present = NODES
            self.hear(region)  # which may open another term
        for region in self.regions:
            self.hear(region)
            self.replace_writer(region)
            if region.stage is Stage.DIVERGED:
                self._seal_diverged(region)
        primary = self.regions[max(self._records).primary]
        for _ in range(3):
            self.write(primary)
        for region in self.regions:
            if region is not primary:
                self._catch_up(region, primary)
        kept = set(primary.volume.durable).union(
            *(snapshot for region in self.regions for snapshot in region.snapshots)
        )
        if lost := self.acknowledged - kept:
            raise Violation(f"acknowledged records {sorted(lost)} are in no region or snapshot")

    def _catch_up(self, region: Region, primary: Region) -> None:
        for _ in range(8):
            if region.stage is Stage.FOLLOWING:
                break
            self.replicate(region)
            if region.stage is Stage.DIVERGED:
                self.write(region)
            self.advance(region)
        self.replicate(region)
        if (region.stage, region.volume.durable) != (Stage.FOLLOWING, primary.volume.durable):
            raise Violation(f"region {region.number} stays behind, {region.stage.name}")


def _own_term(region: Region) -> Term:
    return next_term(max(region.record.term, term_of(region.last_epoch)), region.number + 1)


def _task_of(replicator: Replicator) -> tuple[Volume, Term, Term]:
    return replicator.volume, replicator.term, replicator.volume_term


def _refusing_more_than(log: Log) -> Callable[[Final], None]:
    def check(final: Final) -> None:
        if len(final.log) > len(log):
            raise Violation("a former primary acknowledges records after its switchover")

    return check


def run_global_seed(
    seed: int, rules: RegionRules | None = None, *, actions: int = 400
) -> GlobalSimulation:
    """One run, decided by `seed` alone. Two of three have three regions."""
    rng = random.Random(seed)
    world = GlobalSimulation(rng, 3 if seed % 3 else 2, rules or RegionRules())
    weights = {
        world.write: rng.choice((3, 6, 12)),
        world.replicate: rng.choice((6, 12)),
        world.hear: rng.choice((0.5, 2, 5)),
        world.advance: rng.choice((1, 4)),
        world.replace_writer: rng.choice((0.2, 1)),
        world.fail_over: rng.choice((0.1, 0.3, 0.8)),
        world.begin_switchover: rng.choice((0, 0.5, 1.5)),
        world.start_replicator: 0.5,
        world.lose_nodes: rng.choice((1, 3)),
        world.outlast_retention: rng.choice((0, 0.1)),
    }
    chosen = rng.choices(list(weights), list(weights.values()), k=actions)
    for action, region in zip(chosen, rng.choices(world.regions, k=actions), strict=True):
        action(region)
    world.settle()
    return world
