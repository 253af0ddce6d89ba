"""Goal: `main` and the Docker runtime's clusters pause and resume, and `main` can be stopped.

Method: the processes and containers that Docker lists, and clients that do not retry. These tests
run last, because the ledger must end for `main` to be idle.
"""

from __future__ import annotations

import json

import psycopg
import pytest

from tests.deploy.compose.stack import INSTANCES, Running, await_containers, described, whole
from tests.deploy.composed import ComposedCluster
from tests.deploy.docker_engine import docker
from tests.support.waiting import until


def _has_server(cluster: ComposedCluster) -> bool:
    return any("checkpointer" in docker("top", cluster.prefix + name) for name in INSTANCES)


@pytest.mark.long
def test_the_first_cluster_pauses_and_stops(running: Running) -> None:
    cluster, rds = running.cluster, running.cluster.account().client("rds")
    running.ledger.stop()
    writer = cluster.writer()
    cluster.query("create unlogged table paused as select 1")
    cluster.query(  # its pool would delay the pause for a minute
        "select pg_terminate_backend(pid) from pg_stat_activity "
        "where application_name = 'rds-data-api'"
    )
    scaling = {"MinCapacity": 0, "MaxCapacity": 4, "SecondsUntilAutoPause": 600}
    rds.modify_db_cluster(DBClusterIdentifier="main", ServerlessV2ScalingConfiguration=scaling)
    assert json.loads(cluster.boreal("capacity", "--json"))["pause_after_s"] == 600
    assert _has_server(cluster)
    cluster.boreal("capacity", "0:4", "--pause-after=1")
    until(lambda: not _has_server(cluster), "the pause")
    with psycopg.connect(cluster.dsn) as connection:
        assert connection.execute("table paused").fetchall() == [(1,)]
        cluster.boreal("capacity", "none")
    whole(cluster)
    assert cluster.writer() == writer

    until(lambda: described(rds, "main")["Status"] == "available", "the resume")
    rds.stop_db_cluster(DBClusterIdentifier="main")
    until(lambda: described(rds, "main")["Status"] == "stopped", "the stop")
    assert not _has_server(cluster)
    rds.start_db_cluster(DBClusterIdentifier="main")
    whole(cluster)


@pytest.mark.long
def test_a_clone_pauses_and_resumes(cluster: ComposedCluster) -> None:
    cluster.boreal("clone", "idle", "--pause-after=1")
    await_containers(cluster, "idle-endpoints")
    port = described(cluster.account().client("rds"), "idle")["Port"]
    with psycopg.connect(cluster.dsn_at(port)) as connection:
        assert connection.execute("select pg_is_in_recovery()").fetchall() == [(False,)]
    cluster.boreal("drop", "idle", "--yes")
    await_containers(cluster)
