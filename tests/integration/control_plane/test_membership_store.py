"""Goal: a committed membership alone decides orders, routes and volumes, also after a restart.

Method: a real store and coordinator, with instances and storage nodes played by the test.
"""

import sqlite3
from contextlib import closing
from dataclasses import replace
from itertools import count

import pytest

from boreal.errors import BadUsage, Refused
from boreal.quorum.terms import term_start
from boreal.rpc.generated.regions_pb2 import GlobalCluster, Member
from control_plane.cluster import schema
from control_plane.cluster.coordinator import Coordinator, OtherClusters
from control_plane.cluster.durable_state import InstanceMember
from control_plane.cluster.instance_reports import InstanceReport
from control_plane.cluster.membership import Membership, Stage
from control_plane.cluster.state import ControlState
from control_plane.cluster.view import InstanceState, OrderKind, RecoveryTarget, ReplicaStage
from control_plane.fleet.nodes import StorageNodes
from tests.support.control_plane.simulated import NODES, report_node

MEMBERS = [Member(region="us-east-1"), Member(region="us-west-2")]
PRIMARY = Membership(stage=Stage.PRIMARY, record=GlobalCluster(members=MEMBERS, tags={"a": "b"}))
LATER = GlobalCluster(members=MEMBERS, term=260)


class Cluster:
    """db-1 serves under epoch 2. The nodes also hold a snapshot's volume."""

    def __init__(self, directory):
        self.directory, self.numbers, self.shared, self.state = directory, count(1), [], None
        self.start()
        self.report("maker", InstanceState.WAITING)
        self.coordinator.volume_created("vol-1", 7, "db-1")
        self.report("first", InstanceState.WAITING)
        self.report("first", InstanceState.WRITER)

    def start(self, promised=1):
        """From the last copy of the store that was given to etcd."""
        path = self.directory / f"{len(self.shared)}.db"
        if self.state:
            self.state.close()
            path.write_bytes(self.shared[-1])
        self.state, nodes = ControlState.open(path, self.shared.append), StorageNodes(float)
        nodes.load(self.state)
        self.coordinator = Coordinator(
            self.state,
            float,
            lambda: f"vol-{next(self.numbers)}",
            nodes,
            elsewhere=lambda: OtherClusters(known_volumes=frozenset({"snapshot"})),
        )
        held = dict.fromkeys((*self.state.current.complete_volumes, "snapshot"), promised)
        for name in NODES:
            report_node(nodes, name, held, {})
            self.coordinator.tick()

    def report(self, incarnation, state):
        report = InstanceReport(incarnation=incarnation, state=state, replay=0, takes_clients=True)
        member = InstanceMember(name="db-1", address="h:1", postgres_port=1)
        self.coordinator.instance_reported(member, report)
        return self.coordinator.order("db-1")

    def become(self, **changes):
        self.state.save_membership(replace(PRIMARY, **changes), 0)
        self.coordinator.announce()

    @property
    def routes(self):
        return [each.writer for each in self.coordinator.output.routes]


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.become()
    yield cluster
    cluster.state.close()


def test_a_deposed_writer_loses_its_route_and_writes_again_only_in_a_new_term(cluster):
    with pytest.raises(BadUsage, match="cannot be backtracked"):
        cluster.coordinator.begin_volume_switch(RecoveryTarget(lsn=1, unix_us=0))
    cluster.become(stage=Stage.COMPARING, record=LATER, floor=2)
    assert (cluster.routes, cluster.coordinator.order("db-1").start_over) == ([], True)
    cluster.start(promised=term_start(260))
    order = cluster.report("second", InstanceState.READER)
    assert (order.kind, order.epoch, cluster.routes) == (OrderKind.READ, 2, [False])
    cluster.become(stage=Stage.PROMOTING, record=GlobalCluster(term=513), floor=term_start(513))
    order = cluster.coordinator.order("db-1")
    assert (order.epoch, order.former_gone) == (term_start(513) + 1, True)


def test_a_primary_that_starts_assigns_no_writer_until_the_others_were_asked(cluster):
    cluster.start()
    assert cluster.state.current.membership == PRIMARY
    assert cluster.report("second", InstanceState.WAITING).kind is OrderKind.WAIT
    assert not cluster.coordinator.output.informed
    cluster.coordinator.confirm_role()
    assert cluster.coordinator.order("db-1").kind is OrderKind.WRITE


def test_a_store_that_was_put_back_allocates_no_epoch_of_a_later_term(cluster):
    cluster.start(promised=term_start(260) + 1)
    cluster.coordinator.confirm_role()
    assert cluster.report("second", InstanceState.WAITING).kind is OrderKind.READ
    assert max(cluster.state.current.assignments.values()) == 2


def test_a_reseeding_lasts_for_one_term_and_then_replaces_the_volume(cluster):
    reseeding = {"stage": Stage.RESEEDING, "floor": 2, "diverged": True}
    cluster.become(**reseeding)
    cluster.start()
    cluster.report("second", InstanceState.READER)
    assert (cluster.coordinator.replica.assign("r1"), cluster.routes) == ("", [])
    cluster.become(record=LATER, **reseeding)
    with pytest.raises(Refused, match="given up"):
        cluster.coordinator.replica.is_seeded("vol-2")
    cluster.coordinator.replica.assign("r1")
    cluster.state.enter_seeded_volume(Membership(stage=Stage.FOLLOWING, record=LATER), 7, 0)
    durable = cluster.state.current
    assert (durable.volume, durable.replica) == ("vol-3", None)
    assert durable.given_up_volumes == {"vol-1", "vol-2"}


def test_a_failover_during_a_reseeding_keeps_the_former_volume(cluster):
    cluster.become(stage=Stage.RESEEDING, floor=2)
    cluster.coordinator.replica.assign("r1")
    cluster.become(stage=Stage.PROMOTING, record=LATER, floor=term_start(260))
    order = cluster.report("second", InstanceState.READER)
    assert (order.kind, order.volume) == (OrderKind.WRITE, "vol-1")
    assert cluster.state.current.given_up_volumes == {"vol-2"}


def test_a_secondary_that_leaves_before_it_is_seeded_never_gets_an_empty_database(tmp_path):
    with closing(ControlState.open(tmp_path / "control.db")) as state:
        state.save_membership(Membership(stage=Stage.SEEDING), 0)
        state.save_membership(Membership(), 0)
        assert state.current.replica.stage is ReplicaStage.FAILED


def test_a_store_of_format_7_keeps_its_replica_volume_and_is_no_member(tmp_path):
    with closing(sqlite3.connect(tmp_path / "control.db")) as connection:
        connection.executescript(
            f"""{schema.FIRST} {"".join(schema._STEPS[:4])} PRAGMA user_version = 7;
            INSERT INTO volume (id, status, instance, incarnation) VALUES ('v', 'ready', '', '');
            INSERT INTO replica VALUES (1, 'restore', 'promoted', 5, 'v', 'r', 3, 256, 99, '');"""
        )
    with closing(ControlState.open(tmp_path / "control.db")) as state:
        replica = state.current.replica
        assert (replica.stage, replica.term, replica.end_lsn) == (ReplicaStage.PROMOTED, 256, 99)
        assert (state.current.membership, state.region()) == (Membership(), "")
