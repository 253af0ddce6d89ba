"""Goal: a MySQL writer's data directory is only a cache, and its metrics tell what it does.

Method: a cluster of real processes. The writer is killed under load and its directory deleted.
"""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pymysql
import pytest
from prometheus_client.parser import text_string_to_metric_families

from boreal.local.processes import LocalProcesses
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import NODES
from tests.e2e.mysql.cluster import rows
from tests.support.incidents import expect
from tests.support.waiting import TIMEOUT_S, until

_EMPTY_SCHEMAS = ("plain", "a-b c", "é日本", "aux")


def _crash_without_files(cluster, name):
    """The files go first, while the instance is frozen: a killed one is restarted at once."""
    processes, lost = LocalProcesses(cluster.directory), cluster.directory / "lost"
    expect("restart", "failover")
    processes.pause(name)
    try:
        (cluster.directory / name / "mysql").rename(lost)
    finally:
        processes.kill(name)
    shutil.rmtree(lost)


def test_a_start_without_local_files_has_all_that_was_acknowledged(cluster):
    writer = cluster.writer_name()
    cluster.run(
        *(f"create database `{name}`" for name in _EMPTY_SCHEMAS),
        "create table counted (id int auto_increment primary key)",
        "insert into counted values (), (), ()",
        "delete from counted",
        "xa start 'open'",
        "insert into ledger values ('xa', 1)",
        "xa end 'open'",
        "xa prepare 'open'",
    )
    with LedgerRun(cluster.dsn, clients=2) as clients:
        clients.progress(20)
        _crash_without_files(cluster, writer)
        clients.progress(20)
    assert clients.violations() == []
    assert cluster.run("insert into counted values ()", "select id from counted") == [(4,)]
    assert cluster.run("xa commit 'open'", "select * from ledger") == [("xa", 1)]
    cluster.run(*(f"create table `{name}`.t (id int primary key)" for name in _EMPTY_SCHEMAS))
    cluster.boreal("verify")


def test_a_killed_commit_waits_for_the_quorum(cluster):
    cluster.run("create table killed (id int key)", "insert killed values (0)")
    processes = LocalProcesses(cluster.directory)
    waiting = "select count(*) from information_schema.processlist where info like 'insert killed%'"
    with ThreadPoolExecutor(1) as threads, cluster.connect() as session, cluster.connect() as other:
        assert len(rows(other, "table killed")) == 1
        try:
            for node in NODES[:3]:
                processes.pause(node)
            commit = threads.submit(rows, session, "insert killed values (1)")
            committing = f"{waiting} and state = 'waiting for handler commit'"
            until(lambda: rows(other, committing)[0][0], "the commit to wait")
            rows(other, f"kill query {session.thread_id()}")
            with pytest.raises(TimeoutError):
                commit.result(timeout=0.5)
            rows(other, f"kill {session.thread_id()}")
            assert isinstance(commit.exception(TIMEOUT_S), pymysql.OperationalError)
            assert rows(other, committing)[0][0]
            assert len(rows(other, "table killed")) == 1
        finally:
            for node in NODES[:3]:
                processes.resume(node)
        until(lambda: len(rows(other, "table killed")) == 2, "the commit to end")


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_down_does_not_wait_for_a_write_quorum_that_is_lost(cluster):
    writer = cluster.writer_name()
    cluster.run(
        "create table stopped (word char(20) key)", "insert stopped values ('acknowledged')"
    )
    with cluster.connect() as session, ThreadPoolExecutor(1) as threads:
        for node in NODES[:3]:
            cluster.boreal("kill", node)
        commit = threads.submit(rows, session, "insert stopped values ('waiting')")
        until(lambda: cluster.instance_status(writer).cut_off, "the writer to lose its quorum")
        printed = cluster.boreal("down")
        assert isinstance(commit.exception(), pymysql.OperationalError)
    cluster.up()
    assert "did not stop in time" not in printed
    assert ("acknowledged",) in cluster.query("table stopped")


def _samples(cluster):
    port = cluster.config.metrics_ports[cluster.writer_name()]
    with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=TIMEOUT_S) as answer:
        families = text_string_to_metric_families(answer.read().decode())
    return [sample for family in families for sample in family.samples]


def _value(cluster, name, **labels):
    matching = (each for each in _samples(cluster) if labels.items() <= each.labels.items())
    return sum(each.value for each in matching if each.name == name)


def test_the_metrics_know_the_engine(cluster):
    cluster.run("create table metered (id int primary key)", "insert into metered values (1)")
    assert _value(cluster, "boreal_process_info", engine="mysql") == 1
    assert _value(cluster, "boreal_commit_latency_seconds_count") > 0
    assert _value(cluster, "boreal_page_answers_total", content="page") > 0
    assert _value(cluster, "boreal_mysql_flushed_pages_total", sent="yes") > 0
    assert _value(cluster, "boreal_cache_local_bytes") > 0
    until(
        lambda: _value(cluster, "boreal_mysql_transactions_total", outcome="commit") > 0,
        "InnoDB's statistics",
    )
