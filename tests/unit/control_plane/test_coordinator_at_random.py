"""The coordinator and its store keep their invariants under random faults and crashes.

Method: hypothesis drives a simulated cluster (simulated.py).
"""

from __future__ import annotations

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from boreal.errors import BadUsage, NotNow
from boreal.types import InstanceName, Lsn, VolumeId
from control_plane.cluster.view import RecoveryTarget, ReplicaKind
from tests.support.control_plane.simulated import NAMES, Agent, SimulatedCluster

INSTANCES = st.sampled_from(NAMES)


class ControlPlaneLife(RuleBasedStateMachine):
    """Anything may happen at any time; in the end all comes to rest."""

    def __init__(self) -> None:
        super().__init__()
        self.cluster = SimulatedCluster()
        self.ready: VolumeId | None = None

    def teardown(self) -> None:
        try:
            if self.cluster.agents:
                self.cluster.state.die_at(-1, before=False)
                self.cluster.recover()
        finally:
            self.cluster.close()

    def agent(self, name: InstanceName) -> Agent:
        return self.cluster.agents[name]

    @initialize(
        settled=st.booleans(),
        tiers=st.tuples(*[st.integers(0, 2)] * 3),
        replica=st.sampled_from([None, None, ReplicaKind.RESTORE, ReplicaKind.IMPORT]),
    )
    def begin(self, settled: bool, tiers: tuple[int, ...], replica: ReplicaKind | None) -> None:
        """Begin with nothing, or with three instances of which one writes."""
        if replica is not None:
            self.cluster.begin_as_replica(replica)
        for name, tier in zip(NAMES, tiers, strict=True):
            self.cluster.add(name, tier)
        if settled:
            self.cluster.recover()

    @rule(alive=st.sampled_from([6, 6, 5, 4, 3, 0]))
    def storage_changes(self, alive: int) -> None:
        self.cluster.nodes_alive = alive

    @rule(name=INSTANCES)
    def reports(self, name: InstanceName) -> None:
        self.cluster.report(self.agent(name))

    @rule(replay=st.integers(1, 3), name=INSTANCES)
    def replays(self, name: InstanceName, replay: int) -> None:
        self.agent(name).replay += replay

    @rule()
    def everybody_reports(self) -> None:
        for agent in self.cluster.agents.values():
            self.cluster.report(agent)

    @rule(name=INSTANCES)
    def postgres_dies(self, name: InstanceName) -> None:
        self.cluster.postgres_dies(self.agent(name))

    @rule(name=INSTANCES)
    def crash_query(self, name: InstanceName) -> None:
        self.cluster.crash_query(self.agent(name))

    @rule(name=INSTANCES)
    def agent_dies(self, name: InstanceName) -> None:
        self.cluster.agent_dies(self.agent(name))

    @rule(name=INSTANCES)
    def agent_starts(self, name: InstanceName) -> None:
        self.cluster.agent_starts(self.agent(name))

    @rule(name=INSTANCES)
    def freezes_or_thaws(self, name: InstanceName) -> None:
        self.agent(name).frozen = not self.agent(name).frozen

    @rule(name=INSTANCES)
    def is_cut_off_from_storage_or_not_any_more(self, name: InstanceName) -> None:
        self.agent(name).cut_off = not self.agent(name).cut_off

    @rule(name=INSTANCES)
    def hangs_when_promoted_or_not_any_more(self, name: InstanceName) -> None:
        self.agent(name).hangs = not self.agent(name).hangs

    @rule(rounds=st.sampled_from([5, 15, 90]))
    def nothing_new_happens(self, rounds: int) -> None:
        """So long that a writer may be found stuck."""
        self.cluster.go_on(rounds)

    @rule(to=st.none() | INSTANCES)
    def failover_is_asked_for(self, to: InstanceName | None) -> None:
        def ask() -> None:
            try:
                self.cluster.coordinator.begin_failover(to)
            except BadUsage, NotNow:
                return

        self.cluster.surviving(ask)

    @rule(lsn=st.integers(1, 200))
    def backtrack_is_asked_for(self, lsn: int) -> None:
        def ask() -> None:
            try:
                self.cluster.coordinator.begin_volume_switch(
                    RecoveryTarget(lsn=Lsn(lsn), unix_us=0)
                )
            except NotNow:
                return

        self.cluster.surviving(ask)

    @precondition(lambda self: self.cluster.state.current.replica is not None)
    @rule()
    def replicator_starts(self) -> None:
        self.cluster.pass_time(0.1)
        self.cluster.replicator_starts()

    @precondition(lambda self: bool(self.cluster.seeders))
    @rule(age=st.integers(0, 2))
    def replicator_finishes(self, age: int) -> None:
        self.cluster.replicator_finishes(list(self.cluster.seeders)[-1 - age :][0])

    @precondition(lambda self: bool(self.cluster.seeders))
    @rule()
    def replicator_fails(self) -> None:
        self.cluster.surviving(lambda: self.cluster.coordinator.replica.fail("damaged"))

    @precondition(lambda self: self.cluster.state.current.replica is not None)
    @rule()
    def promotion_is_asked_for(self) -> None:
        self.cluster.promote()

    @rule(name=INSTANCES)
    def removal_is_asked_for(self, name: InstanceName) -> None:
        def ask() -> None:
            try:
                self.cluster.coordinator.remove_instance(name)
            except BadUsage:
                return

        self.cluster.surviving(ask)

    @rule(seconds=st.sampled_from([0.1, 0.3, 0.5, 1.9, 2.5, 6.0]))
    def time_passes(self, seconds: float) -> None:
        self.cluster.pass_time(seconds)

    @rule()
    def control_plane_is_killed(self) -> None:
        before = self.cluster.state.current
        self.cluster.kill_control()
        assert self.cluster.state.current == before

    @rule()
    def another_control_plane_leads(self) -> None:
        before = self.cluster.state.current
        self.cluster.another_leads()
        assert self.cluster.state.current == before

    @rule(name=INSTANCES)
    def reports_to_one_that_leads_no_more(self, name: InstanceName) -> None:
        self.cluster.report_to_former(self.agent(name))

    @rule(survives=st.integers(0, 4), before=st.booleans())
    def control_plane_will_be_killed(self, survives: int, before: bool) -> None:
        self.cluster.state.die_at(survives, before=before)

    @rule()
    def nothing_goes_wrong_for_a_while(self) -> None:
        self.cluster.state.die_at(-1, before=False)
        self.cluster.recover()

    @invariant()
    def the_volume_stays_unless_the_cluster_moves(self) -> None:
        durable = self.cluster.state.current
        assert self.ready in {None, durable.volume} or durable.volume in durable.branches
        self.ready = durable.volume

    @invariant()
    def the_store_agrees(self) -> None:
        self.cluster.check_store()


TestControlPlaneLife = ControlPlaneLife.TestCase
TestControlPlaneLife.settings = settings(max_examples=30, stateful_step_count=40, print_blob=True)
