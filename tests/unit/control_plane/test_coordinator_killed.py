"""Failovers and backtracks come to an end with the control plane killed at any step.

Method: scripts for a simulated cluster (simulated.py), each played once for every commit, with the
control plane killed before it, and after it.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from boreal.types import InstanceName, Lsn
from control_plane.cluster.events import EventKind
from control_plane.cluster.view import RecoveryTarget
from tests.support.control_plane.simulated import NAMES, SimulatedCluster, kinds, settled_cluster


def agent_killed(cluster: SimulatedCluster) -> None:
    cluster.agent_dies(cluster.agents[NAMES[0]])
    cluster.pass_time(0.5)


def postgres_killed(cluster: SimulatedCluster) -> None:
    cluster.postgres_dies(cluster.agents[NAMES[0]])


def frozen(cluster: SimulatedCluster) -> None:
    cluster.agents[NAMES[0]].frozen = True
    cluster.go_on(8)


def cut_off(cluster: SimulatedCluster) -> None:
    cluster.agents[NAMES[0]].cut_off = True
    cluster.go_on(12)


def successor_hangs(cluster: SimulatedCluster) -> None:
    for name in NAMES[:2]:
        cluster.agents[name].hangs = True
    agent_killed(cluster)
    cluster.go_on(90)


def planned(cluster: SimulatedCluster) -> None:
    cluster.surviving(lambda: ask(cluster, NAMES[2]))


def backtracked(cluster: SimulatedCluster) -> None:
    def ask() -> None:
        cluster.coordinator.begin_volume_switch(RecoveryTarget(lsn=Lsn(100), unix_us=0))

    cluster.surviving(ask)


def backtracked_and_writer_dies(cluster: SimulatedCluster) -> None:
    backtracked(cluster)
    agent_killed(cluster)


def backtracked_and_successor_dies(cluster: SimulatedCluster) -> None:
    """It leaves while a failover is under way, which ends with that."""
    backtracked(cluster)
    successor_dies_too(cluster)


def planned_and_target_dies(cluster: SimulatedCluster) -> None:
    planned(cluster)
    cluster.report(cluster.agents[NAMES[0]])  # it begins to yield
    cluster.agent_dies(cluster.agents[NAMES[2]])
    cluster.pass_time(0.5)


def planned_and_writer_dies(cluster: SimulatedCluster) -> None:
    planned(cluster)
    agent_killed(cluster)


def successor_dies_too(cluster: SimulatedCluster) -> None:
    agent_killed(cluster)
    for agent in cluster.agents.values():
        cluster.report(agent)
    writer = cluster.state.current.writer
    assert writer is not None
    cluster.postgres_dies(cluster.agents[writer.instance])


def ask(cluster: SimulatedCluster, target: InstanceName) -> None:
    cluster.coordinator.begin_failover(target)


def play(script: Callable[[SimulatedCluster], None], survives: int, *, before: bool) -> int:
    """Play the script in a cluster whose control plane dies so; return its commits till rest.

    However it is cut: a failover that began has ended, and somebody serves.
    """
    cluster = settled_cluster()
    try:
        first = cluster.state
        began = first.commits
        first.die_at(survives, before=before)
        script(cluster)
        cluster.go_on(20)
        cluster.recover()
        cluster.check_store()
        writer = cluster.state.current.writer
        assert writer is not None
        if script is planned:  # what was asked for comes about, once it is durable
            began_one = EventKind.FAILOVER_STARTED in kinds(cluster)
            assert writer.instance == (NAMES[2] if began_one else NAMES[0])
        elif script in {
            backtracked,
            backtracked_and_writer_dies,
            backtracked_and_successor_dies,
        }:  # so does this
            durable = cluster.state.current
            began_one = EventKind.BACKTRACK_STARTED in kinds(cluster)
            assert (durable.volume in durable.branches) == began_one
            assert (EventKind.BACKTRACK_COMPLETED in kinds(cluster)) == began_one
        elif script is not planned_and_target_dies:
            assert writer.epoch >= 3
        assert survives < 0 or cluster.state is not first
        return first.commits - began
    finally:
        cluster.close()


ONE_EVENT = [agent_killed, postgres_killed, frozen, cut_off, planned, backtracked]
TWO_EVENTS = [
    planned_and_target_dies,
    planned_and_writer_dies,
    successor_dies_too,
    successor_hangs,
    backtracked_and_writer_dies,
    backtracked_and_successor_dies,
]


@pytest.mark.parametrize(
    ("script", "kills"),
    [
        *((script, "before after") for script in ONE_EVENT),
        *((script, "after") for script in TWO_EVENTS),
        # A kill before a commit leaves the store as a kill after the previous commit does.
        *(pytest.param(script, "before", marks=pytest.mark.long) for script in TWO_EVENTS),
    ],
)
def test_a_failover_survives_a_control_plane_killed_at_any_step(
    script: Callable[[SimulatedCluster], None], kills: str
) -> None:
    commits = play(script, -1, before=False)
    assert commits >= 2
    for step in range(commits):
        for kill in kills.split():
            play(script, step, before=kill == "before")
