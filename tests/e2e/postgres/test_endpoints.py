"""Goal: the writer and reader endpoints follow the roles, and stay off the data path.

Method: a cluster with two readers, and clients that know only the endpoints, while instances and
the endpoints process fail and restart.
"""

from __future__ import annotations

import json
import socket
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from boreal.local import process_tree
from boreal.local.processes import LocalProcesses
from lab.faults.signals import inject, postgres_processes
from lab.spec.faults_spec import FaultKind
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import LocalCluster
from tests.e2e.roles import await_answer, settled
from tests.support.waiting import TIMEOUT_S, until

READERS = 2


_WHO = "select aurora_db_instance_identifier()"
_HELD_CLIENTS = 8


def who(dsn: str, connect_timeout_s: int = 10) -> str:
    """The instance that a new connection leads to. Fails where the connection does."""
    with psycopg.connect(dsn, autocommit=True, connect_timeout=connect_timeout_s) as session:
        row = session.execute(_WHO).fetchone()
    assert row is not None
    return str(row[0])


def test_each_leads_to_its_role(cluster: LocalCluster) -> None:
    writer = settled(cluster).writer
    await_readers(cluster, *cluster.reader_names())
    assert {who(cluster.dsn) for _ in range(6)} == {writer}
    assert sorted(who(cluster.reader_dsn) for _ in range(6)) == sorted(3 * cluster.reader_names())


def test_the_command_knows_them(cluster: LocalCluster) -> None:
    assert cluster.boreal("dsn").strip() == cluster.dsn
    assert cluster.boreal("dsn", "--reader").strip() == cluster.reader_dsn
    endpoints = cluster.status()["endpoints"]
    assert endpoints["writer"]["instances"] == [cluster.writer_name()]
    assert sorted(endpoints["reader"]["instances"]) == sorted(cluster.reader_names())


def test_no_proxy_is_in_between(cluster: LocalCluster) -> None:
    """PostgreSQL gets the client's own socket, so the session survives the endpoints process."""
    question = "select host(client_addr), client_port from pg_stat_activity where pid = %s"
    for dsn in (cluster.dsn, cluster.reader_dsn):
        with cluster.connect(dsn) as session:
            with socket.socket(fileno=socket.dup(session.fileno())) as client:
                expected = client.getsockname()
            pid = session.info.backend_pid
            assert session.execute(question, (pid,)).fetchone() == expected
    with cluster.connect() as session, cluster.connect(cluster.reader_dsn) as reader:
        former = cluster.pid("endpoints")
        cluster.boreal("kill", "endpoints")
        assert reader.execute("select 1").fetchone() == (1,)
        assert session.execute("select 1").fetchone() == (1,)
        until(lambda: _answers(cluster), "the endpoints to come back")
        assert LocalProcesses(cluster.directory).status("endpoints").pid != former
        assert session.execute("select 1").fetchone() == (1,)
    assert who(cluster.dsn) == cluster.writer_name()


def _answers(cluster: LocalCluster) -> bool:
    try:
        return bool(who(cluster.dsn) and who(cluster.reader_dsn))
    except psycopg.OperationalError:
        return False


def test_they_ask_for_the_password(cluster: LocalCluster) -> None:
    for dsn in (cluster.dsn, cluster.reader_dsn):
        password = cluster.config.fleet.master_password
        for wrong in (dsn.replace(password, "guess"), dsn.replace("//boreal:", "//boreal_admin:")):
            with pytest.raises(psycopg.OperationalError, match=r"reject|authentication"):
                psycopg.connect(wrong, connect_timeout=10)


@pytest.mark.parametrize("role", ["writer", "reader"])
def test_a_statement_is_cancelled_through_them(cluster: LocalCluster, role: str) -> None:
    dsn = cluster.dsn if role == "writer" else cluster.reader_dsn
    with cluster.connect(dsn) as session, ThreadPoolExecutor() as threads:
        ((name,),) = session.execute(_WHO).fetchall()
        asked = threads.submit(session.execute, "select pg_sleep(600)")
        sleeping = (
            "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
            f" and pid = {session.info.backend_pid}"
        )
        await_answer(cluster, sleeping, [(1,)], cluster.dsn_of(name))
        session.cancel()
        with pytest.raises(psycopg.errors.QueryCanceled):
            asked.result(timeout=TIMEOUT_S)


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_connections_wait_for_the_next_writer(cluster: LocalCluster) -> None:
    before = settled(cluster)
    postmaster, *_ = postgres_processes(cluster.directory, before.writer)
    with ThreadPoolExecutor(_HELD_CLIENTS) as threads:
        inject(FaultKind.KILL_SERVER, cluster.directory, before.writer)
        until(lambda: not process_tree.exists(postmaster), "the writer to be gone")
        held = [threads.submit(who, cluster.dsn, 60) for _ in range(_HELD_CLIENTS)]
        answers = {each.result(timeout=TIMEOUT_S) for each in held}
    after = settled(cluster)
    assert answers == {after.writer}
    assert after.writer != before.writer


@pytest.mark.long
@pytest.mark.expects("restart")
def test_readers_are_left_out_while_they_are_away(cluster: LocalCluster) -> None:
    """With one frozen the other serves; with both, the writer."""
    writer = settled(cluster).writer
    one, other = cluster.reader_names()
    processes = LocalProcesses(cluster.directory)
    with LedgerRun(cluster.dsn) as client:
        for frozen, led_to in ((one, other), (other, writer)):
            processes.pause(frozen)
            await_readers(cluster, led_to)
        client.progress(10)
        for name in (one, other):
            processes.resume(name)
        await_readers(cluster, one, other)
        client.progress(10)
    assert client.errors == []
    assert client.violations() == []


def await_readers(cluster: LocalCluster, *names: str) -> None:
    """Wait until the reader endpoint leads to these instances and no other."""

    def leads() -> bool:
        try:
            return {who(cluster.reader_dsn, 2) for _ in range(4)} == set(names)
        except psycopg.OperationalError:
            return False  # a frozen instance that has not been detected yet

    until(leads, f"the reader endpoint to lead to {names}")


def test_they_and_status_work_without_a_control_plane(cluster: LocalCluster) -> None:
    before = settled(cluster)
    await_readers(cluster, *cluster.reader_names())  # the endpoints keep their last routing
    cluster.boreal("kill", "control")
    assert {who(cluster.dsn) for _ in range(2)} == {before.writer}
    assert {who(cluster.reader_dsn) for _ in range(4)} == set(cluster.reader_names())
    assert json.loads(cluster.boreal("status", "--json"))["control"]["answers"] is False
    cluster.boreal("restart", "control")
    assert cluster.status()["writer"] == before.writer
    settled(cluster)


@pytest.mark.long
def test_a_switchover_is_followed(cluster: LocalCluster) -> None:
    before = settled(cluster)
    target = cluster.reader_names()[0]
    with LedgerRun(cluster.dsn) as client:
        client.progress(10)
        cluster.boreal("failover", f"--target={target}")
        assert who(cluster.dsn) == target
        client.progress(10)
    assert client.violations() == []
    settled(cluster)
    await_readers(cluster, *cluster.reader_names())
    assert before.writer in cluster.reader_names()
