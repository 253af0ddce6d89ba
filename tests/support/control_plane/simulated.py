"""A simulated cluster around a real coordinator and its real store.

Agents that obey, die, freeze and start over; storage nodes that fall silent; time that passes only
when told to; and a control plane that is killed, at rest or right before or after any commit.
Killed means: its files are copied as they are at that moment, and the next one starts from the
copy. Or another one leads from then on, and the former does not know it: it goes on telling what it
knows, and each change of its store is refused. Each order that is given is checked against all that
ever happened.
"""

from __future__ import annotations

import itertools
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from sqlite3 import Connection

from boreal.errors import BadUsage, NotNow, Refused
from boreal.quorum import Lineage
from boreal.quorum.terms import term_of
from boreal.types import Epoch, InstanceName, Lsn, NodeName, VolumeId
from control_plane.cluster.coordinator import Coordinator
from control_plane.cluster.durable_state import InstanceMember
from control_plane.cluster.events import EventKind
from control_plane.cluster.instance_reports import InstanceReport
from control_plane.cluster.state import ControlState
from control_plane.cluster.view import (
    Cause,
    InstanceState,
    Order,
    OrderKind,
    Outcome,
    Point,
    PointAnswer,
    Replica,
    ReplicaKind,
    ReplicaStage,
)
from control_plane.fleet.model import Copy, Node, StorageMember
from control_plane.fleet.nodes import StorageNodes
from control_plane.fleet.reports import StorageReport

NAMES = [InstanceName(f"db-{n}") for n in (1, 2, 3)]
NODES = [NodeName(f"sn-{n}") for n in range(1, 7)]
ROUND_S = 0.3
"""What an agent's heartbeat takes at most."""
SOURCE_EPOCH = Epoch((256 << 32) + 7)
"""The last epoch of a replica volume's source, which was itself restored."""


def storage_member(name: NodeName) -> StorageMember:
    return StorageMember(
        name=name,
        zone="abc"[(int(name[3:]) - 1) // 2],
        log_address=f"{name}:1",
        frames_address=f"{name}:2",
        pages_address=f"{name}:3",
        page_frames_address=f"{name}:4",
    )


def report_node(
    nodes: StorageNodes,
    name: NodeName,
    promised: Mapping[VolumeId, Epoch],
    points: Mapping[VolumeId, PointAnswer],
) -> bool:
    """A storage node's heartbeat; whether it was not alive before."""
    member = storage_member(name)
    if name not in nodes.registry.nodes:
        nodes.register(Node(member=member))
    copies = {volume: Copy(promised=epoch) for volume, epoch in promised.items()}
    return nodes.heard(StorageReport(member=member, copies=copies, points=points))


class Killed(BaseException):
    """The control plane's process is gone."""


class FragileState(ControlState):
    """A store whose process is killed right before or right after one of its next commits."""

    superseded = False
    """Another control plane leads."""
    survives = -1
    """How many commits it lives through before it dies; negative: all."""
    before = False
    commits = 0

    def die_at(self, survives: int, *, before: bool) -> None:
        self.survives, self.before = survives, before

    @contextmanager
    def _transaction(self) -> Iterator[Connection]:
        if self.superseded:
            raise Refused("another control plane leads")
        if self.survives == 0 and self.before:
            raise Killed
        with super()._transaction() as db:
            yield db
        self.commits += 1
        if self.survives == 0:
            raise Killed
        self.survives -= 1


@dataclass(slots=True)
class Agent:
    """An instance as it really is."""

    name: InstanceName
    tier: int
    incarnation: str
    state: InstanceState = InstanceState.WAITING
    replay: int = 0
    running: bool = True
    frozen: bool = False
    cut_off: bool = False
    """From the storage nodes: it can neither restore, nor be promoted, nor commit."""
    hangs: bool = False
    """It would never be promoted."""
    behind: bool = False
    """It has not caught up, and takes no clients."""
    crashing: bool = False
    """A client has asked this incarnation to crash."""
    call: int = 0
    order: Order | None = None
    volume: VolumeId | None = None
    """That its PostgreSQL serves."""


class SimulatedCluster:
    """Six storage nodes, up to three instances, and the control plane."""

    def __init__(self) -> None:
        self.scratch = Path(tempfile.mkdtemp(prefix="boreal-control-"))
        self.directories = (self.scratch / str(n) for n in itertools.count())
        self.directory = next(self.directories)
        self.directory.mkdir()
        self.now = 1000.0
        self.volumes = (VolumeId(f"vol-{n}") for n in itertools.count())
        self.lives = (f"life-{n}" for n in itertools.count())
        self.nodes_alive = 6
        self.agents: dict[InstanceName, Agent] = {}
        self.leases: dict[str, Epoch] = {}
        """Incarnations whose PostgreSQL runs and may still serve clients as the writer."""
        self.writer_of: dict[tuple[VolumeId, Epoch], str] = {}
        self.epoch_of: dict[str, tuple[VolumeId, Epoch]] = {}
        self.lives_on: VolumeId | None = None
        self.branches: dict[VolumeId, Epoch] = {}
        """Those that the storage nodes made."""
        self.creator_of: dict[VolumeId, str] = {}
        self.former: Coordinator | None = None
        """One that led before the present one, and does not know that it is over."""
        self.seeders: dict[VolumeId, str] = {}
        """Each replica volume, and the incarnation of the replicator that was given it."""
        self.seeded: set[VolumeId] = set()
        """Those that the replicator has reported, whatever the answer was."""
        self.may_be_promoted = False
        self.open()

    def begin_as_replica(self, kind: ReplicaKind) -> None:
        self.state.begin_replica(Replica(kind=kind, started_ms=0))
        self.may_be_promoted = kind is ReplicaKind.RESTORE

    def open(self) -> None:
        self.state = FragileState.open(self.directory / "control.db")
        self.nodes = StorageNodes(lambda: self.now)
        self.nodes.load(self.state)
        self.coordinator = Coordinator(
            self.state,
            lambda: self.now,
            lambda: next(self.volumes),
            self.nodes,
            wall_ms=lambda: round(self.now * 1000),
        )

    def kill_control(self) -> None:
        after = next(self.directories)
        shutil.copytree(self.directory, after)  # before close(), which would tidy up
        self.state.close()
        self.directory = after
        self.open()

    def another_leads(self) -> None:
        """The control plane sleeps, say; when it wakes another one has its state."""
        self.forget_former()
        self.former, self.state.superseded = self.coordinator, True
        after = next(self.directories)
        shutil.copytree(self.directory, after)
        self.directory = after
        self.open()

    def forget_former(self) -> None:
        if self.former is not None:
            self.former.state.close()
            self.former = None

    def close(self) -> None:
        self.forget_former()
        self.state.close()
        shutil.rmtree(self.scratch)

    def surviving(self, action: Callable[[], None]) -> bool:
        """Do it; if that kills the control plane, start it again. Whether it lived."""
        try:
            action()
        except Killed:
            self.kill_control()
            return False
        return True

    # --- what happens ----------------------------------------------------------------------------

    def pass_time(self, seconds: float) -> None:
        """Time passes; those whose reports come without us telling report."""
        self.now += seconds
        self.surviving(self.nodes_report)
        self.surviving(self.coordinator.tick_if_due)

    def nodes_report(self) -> None:
        points = {}
        switch = self.state.current.switch
        if switch is not None and switch.point is None:
            found = Point(
                lsn=Lsn(100),
                bundle_end=Lsn(90),
                lineage=Lineage.of([(1, 0)]),
                system_identifier=2**63 + 1,
            )
            points[switch.volume] = PointAnswer(point=found, log_goes_on=True)
        elif switch is not None and switch.point is not None:
            self.branches[switch.volume] = switch.point.lineage.last.epoch
        for name in NODES[: self.nodes_alive]:
            if report_node(self.nodes, name, self.branches, points) or self.state.current.switch:
                self.coordinator.tick()

    def replicator_starts(self) -> None:
        """A new incarnation. The former ones were taken for lost, and may go on."""
        if self.coordinator.replica.stage is ReplicaStage.SEEDING:
            self.surviving(lambda: self.coordinator.replica.assign(next(self.lives)))
        replica = self.state.current.replica
        if replica and replica.volume:
            seeder = self.seeders.setdefault(replica.volume, replica.incarnation)
            assert seeder == replica.incarnation

    def replicator_finishes(self, volume: VolumeId) -> None:
        def report() -> None:
            self.coordinator.replica.seeded(volume, 7, SOURCE_EPOCH, Lsn(100), foreign=True)

        self.seeded.add(volume)
        try:
            self.surviving(report)
        except Refused:
            assert volume in self.state.current.given_up_volumes

    def promote(self) -> None:
        def ask() -> None:
            self.may_be_promoted = True
            self.coordinator.replica.promote(Lsn(100))

        before = self.may_be_promoted
        try:
            self.surviving(ask)
        except BadUsage, NotNow:
            self.may_be_promoted = before

    def finish_replica(self) -> None:
        """The next step of a replicator and a user to whom nothing happens."""
        replica = self.state.current.replica
        if replica is None or not replica.active:
            return
        if replica.volume is None:
            self.replicator_starts()
        elif replica.stage is ReplicaStage.SEEDING:
            self.replicator_finishes(replica.volume)
        else:
            self.promote()

    def go_on(self, rounds: int) -> None:
        """Let some heartbeats pass."""
        for _ in range(rounds):
            self.pass_time(ROUND_S)
            for agent in self.agents.values():
                self.report(agent)

    def add(self, name: str, tier: int = 1) -> Agent:
        agent = Agent(name=InstanceName(name), tier=tier, incarnation=next(self.lives))
        return self.agents.setdefault(agent.name, agent)

    def begin_life(self, agent: Agent) -> None:
        """Its PostgreSQL, if any, has ended; the next one begins."""
        self.leases.pop(agent.incarnation, None)
        agent.incarnation = next(self.lives)
        agent.state, agent.order, agent.volume = InstanceState.WAITING, None, None
        agent.crashing = False

    def postgres_dies(self, agent: Agent) -> None:
        if agent.running and not agent.frozen:
            self.begin_life(agent)

    def agent_dies(self, agent: Agent) -> None:
        """The agent is killed; its PostgreSQL goes on by itself for now."""
        agent.running = agent.frozen = False
        self.coordinator.instance_cut(agent.name, agent.call)

    def crash_query(self, agent: Agent) -> None:
        if agent.running and not agent.frozen:
            agent.crashing = True
            self.report(agent)
            self.postgres_dies(agent)

    def agent_starts(self, agent: Agent) -> None:
        if not agent.running:
            agent.running = True
            self.begin_life(agent)

    def report(self, agent: Agent) -> None:
        """A heartbeat and what follows from its answer."""
        if not agent.running or agent.frozen:
            return
        self.surviving(lambda: self._call(agent))
        self.take(agent)

    def report_to_former(self, agent: Agent) -> None:
        """The agent did not hear yet that another control plane leads."""
        if self.former is None or not agent.running or agent.frozen:
            return
        try:
            self.former.instance_reported(*self._says(agent))
        except Refused:
            return  # it ends with that
        agent.order = self.former.order(agent.name)
        self.take(agent)

    def take(self, agent: Agent) -> None:
        """Do what follows from the last order."""
        if agent.order and agent.order.start_over and agent.state is not InstanceState.RESTORING:
            self.begin_life(agent)
        elif (
            agent.order
            and agent.order.volume is not None
            and agent.volume not in {None, agent.order.volume}
        ):
            self.begin_life(agent)  # the cluster moved
        elif agent.order:
            self.obey(agent, agent.order)

    def _says(self, agent: Agent) -> tuple[InstanceMember, InstanceReport]:
        member = InstanceMember(name=agent.name, address=f"{agent.name}:1", postgres_port=1)
        serving = {InstanceState.READER, InstanceState.WRITER}
        report = InstanceReport(
            incarnation=agent.incarnation,
            state=agent.state,
            replay=Lsn(agent.replay),
            tier=agent.tier,
            takes_clients=agent.state in serving and not agent.behind,
            cut_off=agent.cut_off and agent.state in serving,
            crashing=agent.crashing,
            volume=agent.volume or "",
        )
        return member, report

    def _call(self, agent: Agent) -> None:
        agent.call = self.coordinator.instance_reported(*self._says(agent))
        agent.order = self.coordinator.order(agent.name)
        self.check(agent, agent.order)

    def obey(self, agent: Agent, order: Order) -> None:
        """Take one step of what it is ordered to do."""
        match order.kind, agent.state:
            case OrderKind.CREATE_VOLUME, InstanceState.WAITING:
                agent.state = InstanceState.CREATING
            case OrderKind.CREATE_VOLUME, InstanceState.CREATING:
                self.surviving(lambda: self.create(agent, order))
            case ((OrderKind.READ | OrderKind.WRITE), InstanceState.WAITING):
                agent.state, agent.volume = InstanceState.RESTORING, order.volume
            case ((OrderKind.READ | OrderKind.WRITE), InstanceState.RESTORING) if not agent.cut_off:
                agent.state = InstanceState.READER
            case OrderKind.WRITE, InstanceState.READER:
                agent.state = InstanceState.PROMOTING
            case OrderKind.WRITE, InstanceState.PROMOTING:
                self.begin_to_serve(agent, order)
            case OrderKind.YIELD, (InstanceState.PROMOTING | InstanceState.WRITER):
                agent.state = InstanceState.YIELDING
            case (
                (OrderKind.WRITE | OrderKind.YIELD | OrderKind.READ),
                InstanceState.YIELDING,
            ):
                self.begin_life(agent)
            case (
                OrderKind.READ,
                (InstanceState.CREATING | InstanceState.PROMOTING | InstanceState.WRITER),
            ):
                self.begin_life(agent)  # another made the volume, or writes it now

    def create(self, agent: Agent, order: Order) -> None:
        assert order.volume is not None
        try:
            self.coordinator.volume_created(order.volume, 2**63 + 1, agent.name)
        except Refused:
            assert self.state.current.volume != order.volume
        self.begin_life(agent)

    def begin_to_serve(self, agent: Agent, order: Order) -> None:
        """It has fenced, recovered, and waited out the leases before its own."""
        assert order.epoch is not None
        if order.epoch != self.newest_epoch(order.volume) or agent.cut_off or agent.hangs:
            return  # fenced by now, or out of reach: it cannot
        agent.state = InstanceState.WRITER
        self.leases = {agent.incarnation: order.epoch}

    def newest_epoch(self, volume: VolumeId | None) -> Epoch:
        return max(epoch for on, epoch in self.writer_of if on == volume)

    # --- what must hold --------------------------------------------------------------------------

    def check(self, agent: Agent, order: Order) -> None:
        durable = self.state.current
        if self.lives_on != durable.volume:
            assert not self.leases, "it left while somebody might still serve"
            self.lives_on = durable.volume
        if durable.replica is not None:
            self.check_replica(durable.replica, order)
        if order.kind in {OrderKind.WRITE, OrderKind.YIELD}:
            assert order.epoch is not None
            assert order.volume is not None
            assert order.volume == durable.volume
            place = order.volume, order.epoch
            assert self.writer_of.setdefault(place, agent.incarnation) == agent.incarnation
            assert self.epoch_of.setdefault(agent.incarnation, place) == place
            assert order.epoch == self.newest_epoch(order.volume)
        if order.former_gone:
            assert order.kind is OrderKind.WRITE
            assert self.leases.keys() <= {agent.incarnation}
        if order.start_over:
            assert order.kind is OrderKind.READ
            assert agent.incarnation in {life for _, life in durable.assignments}
        if order.kind is OrderKind.CREATE_VOLUME:
            assert order.volume is not None
            assert durable.volume is None
            assert self.creator_of.setdefault(order.volume, agent.incarnation) == agent.incarnation

    def check_replica(self, replica: Replica, order: Order) -> None:
        assert order.kind is not OrderKind.CREATE_VOLUME
        if order.volume in self.seeders:
            assert order.volume == replica.volume, "an abandoned volume is served"
            assert order.volume in self.seeded, "an incomplete volume is served"
        if order.kind in {OrderKind.WRITE, OrderKind.YIELD}:
            assert self.may_be_promoted
            assert replica.stage is ReplicaStage.PROMOTED
            assert order.epoch is not None
            assert term_of(order.epoch) > term_of(SOURCE_EPOCH)

    def check_store(self) -> None:
        """What is durable agrees with itself and with every order given."""
        durable = self.state.current
        allocated = {life: epoch for (_, life), epoch in durable.assignments.items()}
        assert len(allocated) == len(durable.assignments)
        assert {(life, epoch) for life, (_, epoch) in self.epoch_of.items()} <= allocated.items()
        told = Counter(event.kind for event in self.state.events_after(0))
        ended = told[EventKind.FAILOVER_COMPLETED] + told[EventKind.FAILOVER_FAILED]
        writer = durable.writer
        taking_over = (
            writer is not None
            and writer.cause is Cause.FAILOVER
            and writer.outcome is Outcome.PENDING
        )
        assert not (taking_over and durable.switchover)
        under_way = taking_over or durable.switchover is not None
        assert told[EventKind.FAILOVER_STARTED] - ended == under_way
        ends = (EventKind.RESTORE_COMPLETED, EventKind.RESTORE_FAILED, EventKind.PROMOTED)
        assert all(told[kind] <= 1 for kind in ends)
        routes = self.coordinator.output.routes
        assert sum(route.writer for route in routes) <= 1
        if durable.switchover:
            assert not any(route.writer for route in routes)

    def settled(self) -> bool:
        """One writer serves, the others read, and the control plane knows."""
        durable = self.state.current
        states = Counter(agent.state for agent in self.agents.values())
        return (
            durable.switch is None
            and durable.switchover is None
            and durable.writer is not None
            and durable.writer.outcome is Outcome.SERVED
            and states[InstanceState.WRITER] == 1
            and states[InstanceState.READER] == len(self.agents) - 1
            and len(self.coordinator.output.routes) == len(self.agents)
        )

    def recover(self, rounds: int = 60) -> None:
        """Nothing goes wrong any more: then all comes to rest, soon."""
        self.nodes_alive = 6
        for agent in self.agents.values():
            agent.frozen = agent.cut_off = agent.hangs = False
            self.agent_starts(agent)
        for _ in range(rounds):
            self.finish_replica()
            self.go_on(1)
            self.check_store()
            if self.settled() or self.coordinator.replica.stage is ReplicaStage.FAILED:
                return
        raise AssertionError(f"no rest: {self.agents}, {self.coordinator.view()}")


def settled_cluster() -> SimulatedCluster:
    """Three instances, of which one writes."""
    cluster = SimulatedCluster()
    for name in NAMES:
        cluster.add(name)
    cluster.recover()
    return cluster


def kinds(cluster: SimulatedCluster) -> list[EventKind]:
    return [event.kind for event in cluster.state.events_after(0)]
