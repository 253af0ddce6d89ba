"""A region's volume and the processes that append to it, for the simulator of `regions.py`.

It is coarse, so that a run can hold many promotions: a record has one byte,
and a node answers a call at once or never. A call is late because its process is: no process ever
learns that it is stale.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from boreal.quorum import SIX_WAY, DurabilityTracker, Lineage, SegmentState, plan_recovery
from boreal.types import Epoch, Lsn, NodeName

NODES = tuple(NodeName(f"sn-{number}") for number in range(1, 7))
FIRST_EPOCH = Epoch(1)
LOG_START = Lsn(0)


class Violation(AssertionError):
    """An invariant of the volume does not hold."""


Log = tuple[int, ...]
"""Each record is a number that no other record of the run has."""


class Final(NamedTuple):
    """Durable records with their lineage: all that leaves a volume."""

    log: Log
    lineage: Lineage


def is_prefix(short: Log, long: Log) -> bool:
    return long[: len(short)] == short


@dataclass(slots=True)
class Node:
    state: SegmentState
    log: Log
    indexed: Log
    """What it was told is durable."""


class Volume:
    """Six nodes that begin with `base`."""

    def __init__(self, base: Final) -> None:
        end, epoch = Lsn(len(base.log)), base.lineage.last.epoch
        state = SegmentState(
            promised=epoch, lineage=base.lineage, start=LOG_START, scl=end, vdl=end
        )
        self.nodes = {name: Node(state, base.log, base.log) for name in NODES}
        self.durable = base.log
        """The longest log that any process took for durable here; readers may have shown it."""
        self._durable_under = {epoch: base.log}

    def durable_before(self, epoch: Epoch) -> Log:
        """What a recovery must find. One that later epochs have overtaken lacks their records."""
        earlier = (log for under, log in self._durable_under.items() if under < epoch)
        return max(earlier, key=len, default=())

    def highest_promised(self, nodes: Sequence[NodeName]) -> Epoch:
        return max(self.nodes[name].state.promised for name in nodes)

    def fence(self, epoch: Epoch, nodes: Sequence[NodeName]) -> dict[NodeName, SegmentState]:
        """The answers of those nodes that have promised nothing later."""
        answers = {}
        for name in nodes:
            node = self.nodes[name]
            if node.state.promised <= epoch:
                node.state = answers[name] = node.state.fence(epoch)
        return answers

    def note_durable(self, epoch: Epoch, log: Log) -> None:
        shorter, longer = sorted((log, self.durable), key=len)
        if not is_prefix(shorter, longer):
            raise Violation(f"one volume has two durable logs: {shorter} and {longer}")
        self.durable = longer
        self._durable_under[epoch] = max(log, self._durable_under.get(epoch, ()), key=len)


@dataclass(slots=True, kw_only=True)
class Appender:
    """What a writer and a replicator share: it brings nodes to its lineage and its log."""

    volume: Volume
    lineage: Lineage
    log: Log
    counts_from: Lsn = LOG_START
    """A writer counts nothing until a write quorum has its predecessors' log."""
    vdl: Lsn = LOG_START
    tracker: DurabilityTracker = field(
        default_factory=lambda: DurabilityTracker(SIX_WAY, LOG_START)
    )

    def ship(self, nodes: Sequence[NodeName], most: int) -> bool:
        """Send each node up to `most` records. Returns whether the VDL has grown."""
        for name in nodes:
            node = self.volume.nodes[name]
            if node.state.promised <= self.lineage.last.epoch:
                self._send(node, most)
                self.tracker.adopted(name, node.state.scl)
        vdl = min(self.tracker.vdl, Lsn(len(self.log)))
        if vdl <= self.vdl or vdl < self.counts_from:
            return False
        self.vdl = vdl
        self.volume.note_durable(self.lineage.last.epoch, self.log[:vdl])
        return True

    def _send(self, node: Node, most: int) -> None:
        state, epoch = node.state, self.lineage.last.epoch
        if state.lineage != self.lineage:
            state = state.adopt(epoch, self.lineage)
            node.log = node.log[: state.scl]
            if len(node.log) < len(node.indexed):
                raise Violation(f"epoch {epoch} truncates records that a node has indexed")
        if node.log[: len(self.log)] != self.log[: len(node.log)]:
            raise Violation(f"a node holds other records than its lineage {self.lineage}")
        data = self.log[state.scl : state.scl + most]
        node.state = state.append(epoch, state.scl, len(data), self.vdl).state
        node.log += data
        if node.state.vdl > len(node.indexed):
            node.indexed = node.log[: node.state.vdl]


@dataclass(slots=True, kw_only=True)
class Recovery:
    """A writer, or a replicator that only seals the volume."""

    volume: Volume
    epoch: Epoch
    on_durable: Callable[[Final], None]
    must_have: Log = ()
    """What a switchover promised to it."""
    writes: bool = True
    answers: dict[NodeName, SegmentState] = field(default_factory=dict)
    appender: Appender | None = None

    @property
    def done(self) -> bool:
        """Whether a write quorum has the log that it took over."""
        return self.appender is not None and self.appender.vdl >= self.appender.counts_from

    def step(self, nodes: Sequence[NodeName], most: int) -> None:
        appender = self.appender
        if appender is None:
            self.answers |= self.volume.fence(self.epoch, nodes)
            if len(self.answers) >= SIX_WAY.write:
                self._plan()
        elif appender.ship(nodes, most):
            self.on_durable(
                Final(appender.log[: appender.vdl], appender.lineage.below(appender.vdl))
            )

    def _plan(self) -> None:
        end = max(state.position for state in self.answers.values())[1]
        plan = plan_recovery(SIX_WAY, self.epoch, self.answers, end)
        source = self.volume.nodes[plan.source]
        if source.state.promised != self.epoch:
            self.answers.clear()  # it can no longer read the log, and never gets further
            return
        log = source.log[:end]
        if not is_prefix(self.volume.durable_before(self.epoch), log):
            raise Violation(f"epoch {self.epoch} recovers without records that were durable")
        if not is_prefix(self.must_have, log):
            raise Violation(f"the switchover to epoch {self.epoch} lost acknowledged records")
        self.appender = Appender(volume=self.volume, lineage=plan.lineage, log=log, counts_from=end)
