"""Goal: after any writer failure a reader is promoted, with no lost commit and no split brain.

Method: three instances, db-3 in the first tier, under the lab's ledger and stale-read watchers. The
old writer must rejoin as a reader. Three frozen storage nodes hold a failover half-way.
"""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psutil
import psycopg
import pytest

from boreal.local.processes import LocalProcesses
from boreal.rpc.generated import compute_pb2
from lab.faults.signals import inject
from lab.spec.faults_spec import FaultKind
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import LocalCluster
from tests.e2e.roles import ask_control, await_feedback, await_replay, settled
from tests.support.incidents import expect
from tests.support.waiting import TIMEOUT_S, until

READERS = 1


_FIRST_TIER = "db-3"
_NODES = ("sn-1", "sn-3", "sn-5")


@pytest.fixture(name="cluster", scope="module")
def _cluster(cluster: LocalCluster) -> Iterator[LocalCluster]:
    cluster.boreal("add-reader", "--tier=0")
    settled(cluster)
    yield cluster
    if cluster.writer_name() == _FIRST_TIER:
        cluster.boreal("failover", timeout_s=TIMEOUT_S)
    cluster.boreal("remove-reader", _FIRST_TIER)


@contextmanager
def observed(cluster: LocalCluster) -> Iterator[LedgerRun]:
    """Run ledger clients and stale-read watchers during the block, and check them afterwards."""
    instances = {name: cluster.dsn_of(name) for name in cluster.instances}
    with LedgerRun(cluster.dsn, clients=2, timeout_s=1, instances=instances) as clients:
        await_replay(cluster)
        clients.progress()
        yield clients
        settled(cluster)
        clients.progress(5)
    assert clients.violations() == []


def failovers_since(cluster: LocalCluster, count: int) -> list[str]:
    """The kinds of the failover events after the first `count` events."""
    kinds = [event["kind"] for event in cluster.events()[count:]]
    return [kind for kind in kinds if kind.startswith("failover")]


def assert_one_failover(cluster: LocalCluster, count: int, target: str) -> None:
    """The events after the first `count` report one failover, to `target`."""
    events = [each for each in cluster.events()[count:] if each["kind"].startswith("failover")]
    assert [each["kind"] for each in events] == ["failover_started", "failover_completed"]
    assert events[1]["instance"] == target
    assert events[1]["took_ms"] > 0


@pytest.mark.parametrize("how", ["failover", pytest.param("kill", marks=pytest.mark.long)])
def test_a_snapshot_on_another_reader_survives_the_new_writers_vacuum(
    cluster: LocalCluster, how: str
) -> None:
    """The reader's agent is frozen meanwhile, so the new writer cannot have heard from it."""
    if settled(cluster).writer == _FIRST_TIER:  # else the frozen reader could be the successor
        cluster.boreal("failover")
    former = settled(cluster).writer
    reporting = next(name for name in cluster.reader_names() if name != _FIRST_TIER)
    cluster.query(
        "drop table if exists report; create table report as select generate_series(1, 1000) n"
    )
    await_replay(cluster)
    count = "select count(*) from report"
    agent = psutil.Process(cluster.pid(reporting))
    with cluster.connect(cluster.dsn_of(reporting)) as session:
        session.execute("begin isolation level repeatable read")
        assert session.execute(count).fetchone() == (1000,)
        await_feedback(cluster, holds=True)
        agent.suspend()
        try:
            if how == "kill":
                cluster.boreal("kill", former)
            else:
                (target,) = set(cluster.instances) - {former, reporting}
                cluster.boreal("failover", f"--target={target}")
            cluster.query("delete from report")
            cluster.query("vacuum report")
            assert cluster.query("select pg_relation_size('report') > 0") == [(True,)]
        finally:
            agent.resume()
        await_replay(cluster, reporting)
        cluster.query("vacuum report")
        await_replay(cluster, reporting)
        assert session.execute(count).fetchone() == (1000,)
    await_feedback(cluster, holds=False)


# --- unplanned ------------------------------------------------------------------------------------


@pytest.mark.expects("restart", "failover")
@pytest.mark.parametrize(
    "kind",
    [
        FaultKind.FREEZE,
        FaultKind.KILL_AGENT,
        # The tests below inject these too.
        pytest.param(FaultKind.KILL_SERVER, marks=pytest.mark.long),
        pytest.param(FaultKind.FREEZE_AGENT, marks=pytest.mark.long),
    ],
)
def test_a_writer_that_fails_is_replaced(cluster: LocalCluster, kind: FaultKind) -> None:
    before = settled(cluster)
    processes = LocalProcesses(cluster.directory)
    with observed(cluster) as clients:
        if kind is FaultKind.FREEZE:
            processes.pause(before.writer)
        else:
            inject(kind, cluster.directory, before.writer)
        clients.progress(other_than=before.writer)
        if kind in (FaultKind.FREEZE, FaultKind.FREEZE_AGENT):
            clients.progress()  # the new writer is ahead when the old one resumes
            processes.resume(before.writer)
        after = settled(cluster)
        assert after.writer != before.writer
        assert after.volume.epoch > before.volume.epoch


@pytest.mark.long
def test_the_first_tier_takes_over_and_events_report_it(cluster: LocalCluster) -> None:
    if settled(cluster).writer == _FIRST_TIER:
        cluster.boreal("failover", "--target=db-1")
    before = settled(cluster)
    assert before.writer != _FIRST_TIER
    count = len(cluster.events())
    with observed(cluster) as clients:
        cluster.boreal("kill", before.writer)
        clients.progress(other_than=before.writer)
        assert settled(cluster).writer == _FIRST_TIER
    assert_one_failover(cluster, count, _FIRST_TIER)


@pytest.mark.expects("restart", "failover")
def test_a_session_of_a_deposed_writer_ends(cluster: LocalCluster) -> None:
    before = settled(cluster)
    with observed(cluster) as clients, cluster.connect(cluster.dsn_of(before.writer)) as session:
        inject(FaultKind.FREEZE_AGENT, cluster.directory, before.writer)
        clients.progress(other_than=before.writer)
        with ThreadPoolExecutor() as threads:
            asked = threads.submit(session.execute, "select max(number) from lab_ledger")
            clients.progress()
            LocalProcesses(cluster.directory).resume(before.writer)
            with pytest.raises(psycopg.OperationalError):
                asked.result(timeout=TIMEOUT_S)


# --- planned --------------------------------------------------------------------------------------


def test_a_switchover(cluster: LocalCluster) -> None:
    before = settled(cluster)
    target = next(name for name in cluster.instances if name != before.writer)
    count = len(cluster.events())
    with observed(cluster) as clients:
        assert cluster.boreal("failover", "--target", target).startswith(f"{target} is the writer")
        assert cluster.writer_name() == target
        clients.progress(by=target)
        after = settled(cluster)
        assert (after.writer, after.volume.epoch > before.volume.epoch) == (target, True)
    assert_one_failover(cluster, count, target)


@pytest.mark.expects("restart", "failover")
def test_transactions_may_end_before_a_switchover(cluster: LocalCluster) -> None:
    """An active transaction may finish; an idle one is terminated."""
    settled(cluster)
    cluster.query("create table if not exists moved (n int)")
    with (
        cluster.connect() as working,
        cluster.connect() as idle,
        cluster.connect() as former,
        ThreadPoolExecutor() as threads,
    ):
        idle.execute("begin")
        idle.execute("insert into moved values (1)")
        # The statement continues when the idle session that holds this lock is terminated.
        former.execute("select pg_advisory_lock(7)")
        work = threads.submit(
            working.execute, "insert into moved select 2 from pg_advisory_lock(7) returning n"
        )
        until(lambda: _waits(cluster), "the statement to run")
        ask_control(cluster, lambda control: control.failover(""))
        assert work.result(timeout=TIMEOUT_S).fetchall() == [(2,)]
        with pytest.raises(psycopg.OperationalError):
            idle.execute("commit")
        idle.close()
        former.close()
    assert cluster.query("select n from moved") == [(2,)]
    settled(cluster)


def _waits(cluster: LocalCluster) -> bool:
    query = "select count(*) from pg_stat_activity where wait_event = 'advisory'"
    return cluster.query(query) == [(1,)]


# --- half-way -------------------------------------------------------------------------------------


@contextmanager
def stopped_half_way(cluster: LocalCluster, writer: str) -> Iterator[str]:
    """Kill the writer while storage has no write quorum; yields the instance being promoted."""
    expect("restart", "failover")
    processes = LocalProcesses(cluster.directory)
    # The control plane assigns a writer only while it takes four nodes to be alive.
    until(lambda: _just_heard(cluster), "a fresh heartbeat of a node that is to be frozen")
    for node in _NODES:
        processes.pause(node)
    try:
        inject(FaultKind.KILL_SERVER, cluster.directory, writer)
        yield until(lambda: _promoting(cluster, writer), "a reader to be promoted")
    finally:
        for node in _NODES:
            processes.resume(node)


def _just_heard(cluster: LocalCluster) -> bool:
    """Whether all nodes are alive, and one of `_NODES` has most of its 2 s timeout left."""
    nodes = ask_control(cluster, lambda control: control.cluster_status()).storage
    fresh = any(each.silent_ms < 300 for each in nodes if each.node.name in _NODES)
    return fresh and all(each.alive for each in nodes)


def _promoting(cluster: LocalCluster, *but: str) -> str | None:
    for name in cluster.instances:
        if name not in but and cluster.instance_status(name).state == compute_pb2.PROMOTING:
            return name
    return None


def test_the_control_plane_dies_in_mid_failover(cluster: LocalCluster) -> None:
    before = settled(cluster)
    with observed(cluster):
        with stopped_half_way(cluster, before.writer) as promoted:
            cluster.boreal("kill", "control")
            cluster.boreal("restart", "control")
        after = settled(cluster)
        assert after.writer == promoted
        assert after.volume.epoch == before.volume.epoch + 1


@pytest.mark.long
def test_a_failover_ends_without_the_control_plane(cluster: LocalCluster) -> None:
    before = settled(cluster)
    with observed(cluster) as clients:
        with stopped_half_way(cluster, before.writer) as promoted:
            cluster.boreal("kill", "control")
        until(
            lambda: cluster.instance_status(promoted).state == compute_pb2.WRITER,
            f"{promoted} to serve",
        )
        cluster.query("create table if not exists by_itself ()", cluster.dsn_of(promoted))
        cluster.boreal("restart", "control")
        clients.progress(by=promoted)


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_nothing_is_decided_while_there_is_no_control_plane(cluster: LocalCluster) -> None:
    before = settled(cluster)
    reader = next(name for name in cluster.instances if name != before.writer)
    with observed(cluster) as clients:
        cluster.boreal("kill", "control")
        clients.progress(by=before.writer)
        cluster.query("select count(*) from lab_ledger", cluster.reader_dsn)
        inject(FaultKind.KILL_SERVER, cluster.directory, before.writer)
        cluster.query("select count(*) from lab_ledger", cluster.dsn_of(reader))
        assert _promoting(cluster) is None
        cluster.boreal("restart", "control")
        clients.progress()


@pytest.mark.long
def test_the_new_writer_dies_too(cluster: LocalCluster) -> None:
    before = settled(cluster)
    count = len(cluster.events())
    with observed(cluster):
        with stopped_half_way(cluster, before.writer) as promoted:
            LocalProcesses(cluster.directory).kill(promoted)
        after = settled(cluster)
        assert after.volume.epoch >= before.volume.epoch + 2
    told = failovers_since(cluster, count)
    assert told[:2] == ["failover_started", "failover_failed"]
    assert told[-2:] == ["failover_started", "failover_completed"]


@pytest.mark.long
def test_the_control_plane_dies_in_mid_switchover(cluster: LocalCluster) -> None:
    before = settled(cluster)
    target = next(name for name in cluster.instances if name != before.writer)
    with observed(cluster), ThreadPoolExecutor() as threads:
        asked = threads.submit(cluster.boreal, "failover", f"--target={target}", check=False)
        # It may be over before we look: then the control plane dies just after it.
        until(
            lambda: cluster.instance_status(before.writer).state != compute_pb2.WRITER,
            "the writer to yield",
        )
        cluster.boreal("kill", "control")
        cluster.boreal("restart", "control")
        asked.result(timeout=TIMEOUT_S)
        after = settled(cluster)
        assert after.volume.epoch > before.volume.epoch
