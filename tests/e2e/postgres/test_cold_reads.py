"""Goal: an instance that has nothing gets the writer's hot pages once it is used or promoted, and
reads the others from storage directly, whatever becomes of the node it reads from.

Method: a clone with a new reader, whose files show which pages it has. The tests run in order.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from urllib.request import urlopen

import psycopg
import pytest

from boreal.local.processes import LocalProcesses
from boreal.names import CACHE_RECORD
from boreal.rpc import via
from compute_node.config import ADMIN
from tests.e2e.clones import clone
from tests.e2e.local import NODES, LocalCluster
from tests.e2e.roles import await_replay, settled
from tests.e2e.shared_cluster import SharedCluster
from tests.support.waiting import TIMEOUT_S, until

ROWS = 1500
"""Each on a page of its own."""


@pytest.fixture(scope="module")
def fleet(shared_cluster: SharedCluster) -> LocalCluster:
    return shared_cluster.acquire(0)


@pytest.fixture(scope="module")
def cluster(fleet: LocalCluster) -> Iterator[LocalCluster]:
    """A clone, because what other modules left in the shared cluster's buffers would count."""
    with clone(fleet, "cold-reads", "--pause-after=never") as cluster:
        for table in ("hot", "cold", "used"):
            cluster.query(
                f"create table {table} with (fillfactor = 10, autovacuum_enabled = off) as"
                f" select n, repeat('x', 600) from generate_series(0, {ROWS - 1}) n"
            )
        cluster.query("vacuum full cold")  # which leaves none of it in shared buffers
        cluster.query("vacuum full used")
        cluster.query("select count(*) from hot")
        cluster.query("create database latin template template0 encoding 'LATIN1' locale 'C'")
        with cluster.connect(dbname="latin") as session:
            session.execute("create table t as select 1")
            session.execute('create database "café" template latin')  # its name is no UTF-8
        cluster.take_bundle()
        cluster.boreal("add-reader")
        settled(cluster)
        yield cluster


def local_share(cluster: LocalCluster, name: str, table: str) -> float:
    ((path,),) = cluster.query(f"select pg_relation_filepath('{table}')")
    found = (cluster.pgdata(name) / str(path)).stat()
    return found.st_blocks * 512 / found.st_size


def metric(cluster: LocalCluster, instance: str, name: str) -> float:
    port = cluster.config.metrics_ports[instance]
    with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=TIMEOUT_S) as answer:
        return float(answer.read().decode().partition(f"\n{name} ")[2].split()[0])


def test_a_new_reader_fetches_what_is_hot_once_it_is_used(cluster: LocalCluster) -> None:
    (reader,) = cluster.reader_names()
    until(lambda: metric(cluster, reader, "boreal_reader_hot_pages") >= ROWS, "a list")
    assert local_share(cluster, reader, "hot") == 0
    with cluster.connect(cluster.dsn_of(reader)) as session:
        for n in range(600):
            session.execute("select from used where ctid = %s", (f"({n * 617 % ROWS},1)",))
    until(lambda: local_share(cluster, reader, "hot") >= 1, "the hot pages")
    assert local_share(cluster, reader, "cold") == 0
    log = cluster.directory / "logs" / f"{reader}.log"
    life = cluster.instance_status(reader).incarnation
    until(lambda: "hot pages are not fetched" in log.read_text(), "café's turn")
    assert cluster.instance_status(reader).incarnation == life


@pytest.mark.long
def test_a_session_reads_on_when_its_node_freezes_or_dies(
    fleet: LocalCluster, cluster: LocalCluster
) -> None:
    (reader,) = cluster.reader_names()
    await_replay(cluster, reader)
    blocks = iter([n * 617 % ROWS for n in range(ROWS)])
    with cluster.connect(cluster.dsn_of(reader)) as session:

        def read_some() -> None:
            for _, block in zip(range(40), blocks, strict=False):
                found = session.execute("select n from cold where ctid = %s", (f"({block},1)",))
                assert found.fetchall() == [(block,)]

        read_some()
        for node in NODES[2:]:  # the session's node is any of the six
            LocalProcesses(fleet.directory).pause(node)
            try:
                read_some()
            finally:
                LocalProcesses(fleet.directory).resume(node)
        fleet.boreal("pause", "sn-1")
        try:
            read_some()
            fleet.boreal("kill", "sn-2")
            read_some()
        finally:
            fleet.boreal("resume", "sn-1")
            fleet.boreal("restart", "sn-2")
    assert metric(cluster, reader, "boreal_page_direct_requests_total") > 0
    settled(cluster)


def test_users_cannot_trigger_prewarming(cluster: LocalCluster) -> None:
    with cluster.connect() as session, pytest.raises(psycopg.errors.CantChangeRuntimeParam):
        session.execute("set boreal.hot_pages = '5 1663 16384 0'")


def test_prewarming_does_not_block_drop_database(cluster: LocalCluster) -> None:
    with psycopg.connect(
        **cluster.admin_address("db-1"),
        user=ADMIN,
        dbname="latin",
        application_name="boreal_hot_pages",
    ) as fetching:
        with cluster.connect() as session:
            session.execute("drop database latin with (force)")
        with pytest.raises(psycopg.OperationalError):
            fetching.execute("select 1")


@pytest.mark.long
def test_a_new_writer_fetches_what_was_hot_at_the_old_one(cluster: LocalCluster) -> None:
    (reader,) = cluster.reader_names()
    cluster.query("select count(*) from cold")
    until(
        lambda: metric(cluster, reader, "boreal_reader_hot_pages") >= 2 * ROWS,
        "a list",
    )
    assert local_share(cluster, reader, "cold") < 0.5
    cluster.boreal("failover")
    until(lambda: local_share(cluster, reader, "cold") >= 1, "the hot pages")
    settled(cluster)


@pytest.mark.long
def test_an_index_scan_by_tcp_reads_on_whichever_node_freezes(
    fleet: LocalCluster, cluster: LocalCluster
) -> None:
    (reader,) = cluster.reader_names()
    cluster.query("alter table cold add place int")
    cluster.query(f"update cold set place = n * 617 % {ROWS}")
    cluster.query("create index on cold (place)")
    cluster.query("vacuum full cold")
    cluster.take_bundle()
    command = json.loads((cluster.directory / "run" / f"{reader}.json").read_text())["command"]
    (cluster.directory / reader / CACHE_RECORD).unlink(missing_ok=True)
    LocalProcesses(cluster.directory).restart(
        reader, ["env", f"{via.VARIABLE}=localhost", *command]
    )
    settled(cluster)
    await_replay(cluster, reader)
    share = ROWS // len(NODES)
    with cluster.connect(cluster.dsn_of(reader)) as session:
        session.execute("set enable_seqscan = off; set enable_bitmapscan = off")
        for first, node in zip(range(0, ROWS, share), NODES, strict=True):
            LocalProcesses(fleet.directory).pause(node)
            try:
                rows = session.execute(
                    "select n from cold where place >= %s order by place limit %s", (first, share)
                ).fetchall()
            finally:
                LocalProcesses(fleet.directory).resume(node)
            assert [n * 617 % ROWS for (n,) in rows] == list(range(first, first + share))
    assert metric(cluster, reader, "boreal_page_direct_requests_total") > 0
