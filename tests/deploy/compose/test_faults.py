"""Goal: a cluster in containers goes on committing through kills and partitions.

Method: `docker kill` and `docker network disconnect` under the ledger; `boreal --control` observes
from outside. Faults that other suites inject on local processes are `long` here.
"""

from __future__ import annotations

from itertools import combinations
from time import monotonic

import psycopg
import pytest

from tests.deploy.compose.stack import (
    INSTANCES,
    NODES,
    Running,
    await_reader,
    whole,
)
from tests.support.seeds import sample
from tests.support.waiting import until


@pytest.mark.long
def test_a_storage_zone_dies_unnoticed(running: Running) -> None:
    cluster = running.cluster
    with cluster.pgbench("-i", "-q", "-s", "1") as initializing:
        output = initializing.communicate(timeout=120)[0]
    assert initializing.returncode == 0, output
    failures = len(running.ledger.errors)
    with cluster.pgbench("-n", "-c", "4", "-R", "50", "-T", "6") as load:
        running.progress()
        cluster.kill("sn-3", "sn-4")
        running.progress()
        until(lambda: not cluster.node("sn-3")["alive"], "it to be noticed")
        running.progress()
        output = load.communicate(timeout=120)[0]
    assert load.returncode == 0, output
    assert "number of failed transactions: 0 " in output
    assert len(running.ledger.errors) == failures
    cluster.start("sn-3", "sn-4")
    whole(cluster)


@pytest.mark.long
@pytest.mark.parametrize(
    "kinds",
    sample("crashes", list(combinations(("control", "writer", "endpoints", "sn-1"), 2)), 2),
    ids="-".join,
)
def test_any_two_kinds_crash_at_once(running: Running, kinds: tuple[str, str]) -> None:
    """Docker restarts them, as the control plane does with bare processes."""
    cluster = running.cluster
    writer = cluster.writer()
    began = monotonic()
    names = [writer if kind == "writer" else kind for kind in kinds]
    restarts = {name: cluster.inspect(name)["RestartCount"] for name in names}
    cluster.crash(*names)
    until(
        lambda: all(cluster.inspect(name)["RestartCount"] > restarts[name] for name in names),
        "Docker to restart them",
    )
    running.progress()
    cluster.boreal("wait", "--readers=2")
    whole(cluster)
    gap_s = running.ledger.longest_stall_s(began)
    print(f"\n{' and '.join(kinds)} crashed: writes stood still for {gap_s:.1f} s at the most")


@pytest.mark.long
def test_all_goes_on_without_the_control_plane(running: Running) -> None:
    cluster = running.cluster
    writer = cluster.writer()
    cluster.kill("control")
    running.progress()
    assert cluster.query("select 1") == [(1,)]
    assert cluster.query("select pg_is_in_recovery()", cluster.reader_dsn) == [(True,)]
    cluster.start("control")
    cluster.boreal("wait", "--readers=2")
    assert cluster.writer() == writer
    whole(cluster)


@pytest.mark.long
def test_the_endpoints_may_be_restarted(running: Running) -> None:
    """Their network namespace ends, and every session with it: its locks are released."""
    cluster = running.cluster
    cluster.query("create table held as select 1 as id")
    with psycopg.connect(cluster.dsn) as session:
        session.execute("select id from held for update")
        cluster.restart("endpoints")
        with pytest.raises(psycopg.OperationalError):
            session.execute("select 1")
    running.progress()
    await_reader(cluster, cluster.reader_dsn)
    cluster.query("drop table held")


@pytest.mark.long
def test_a_storage_node_that_is_cut_off_catches_up(running: Running) -> None:
    cluster = running.cluster
    cluster.disconnect("sn-1", "a")
    until(lambda: not cluster.node("sn-1")["alive"], "it to be noticed")
    behind = cluster.node("sn-1")["scl"]
    # More WAL than `whole` lets a node lag by.
    cluster.query("create table missed as select generate_series(1, 5000)")
    running.progress()
    assert cluster.node("sn-1")["scl"] == behind
    assert cluster.inspect("sn-1")["State"]["Running"]
    cluster.connect_again("sn-1", "a")
    whole(cluster)

    def link_states() -> set[str]:
        links = cluster.instance(cluster.writer())["links"]
        return {link["state"] for link in links if link["node"] == "sn-1"}

    until(lambda: link_states() == {"streaming"}, "the writer to stream to it")


def test_a_writer_that_is_cut_off_is_replaced_and_comes_back_as_a_reader(running: Running) -> None:
    """The endpoints still reach it through their shared directory, but it must serve no client."""
    cluster = running.cluster
    former = cluster.writer()
    with psycopg.connect(cluster.dsn, autocommit=True) as session:
        assert session.execute("select aurora_db_instance_identifier()").fetchone() == (former,)
        cluster.disconnect(former, "a", "b", "c")
        running.progress()
        assert cluster.writer() != former
        with pytest.raises(psycopg.OperationalError):
            session.execute("select 1")
    cluster.connect_again(former, "a", "b", "c")
    whole(cluster)
    until(lambda: cluster.instance(former)["role"] == "reader", "it to report as a reader")


@pytest.mark.long
def test_a_writer_that_is_cut_off_from_storage_alone_is_replaced(running: Running) -> None:
    """It still reports and has clients, but neither it nor one of the readers reaches storage."""
    cluster = running.cluster
    former = cluster.writer()
    unfit, fit = (name for name in INSTANCES if name != former)
    with cluster.unreachable(unfit, *NODES), cluster.unreachable(former, *NODES):
        running.progress()
        assert cluster.writer() == fit
        until(lambda: cluster.instance(former)["alive"], "it to report")
        until(lambda: not cluster.instance(former)["takes_clients"], "it to start over")
        running.progress()
    assert f"{former} is cut off from the storage nodes" in cluster.boreal("events")
    whole(cluster)
    until(lambda: cluster.instance(former)["role"] == "reader", "it to report as a reader")
