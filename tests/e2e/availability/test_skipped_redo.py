"""Goal: a reader skips the redo of pages that it does not hold, and no query can tell.

Method: a cluster with one reader and 1 MB of shared buffers. Each test has the writer change tables
that the reader has not read, or has read in part, and compares what the two answer. The last ones
race queries with a load, promote the reader and compare its pages with those of storage.
The very last runs the lab's versions workload with small caches, across a switchover and a kill.
"""

from __future__ import annotations

import random
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from urllib.request import urlopen

import psycopg
import pytest

from boreal.engines.postgres.wal_positions import FLUSH_LSN, REPLAY_LSN
from boreal.local.command_lines import command_line
from boreal.local.processes import LocalProcesses
from compute_node.config import ADMIN
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server import hot_pages
from lab.checkers import EXPECTATIONS
from lab.deployments.server_crashes import CrashLog
from lab.results.history import Outcome
from lab.results.result import VerdictStatus
from lab.sessions import once_applied, retrying
from lab.workloads.clients import Clients, final_reads
from lab.workloads.versions import Versions
from tests.e2e.local import local_cluster
from tests.e2e.roles import await_new_life, await_replay, settled
from tests.support import false_holes
from tests.support.waiting import TIMEOUT_S, until

READER = "db-2"
SETTINGS = ("shared_buffers=1MB", "autovacuum=off", "pg_prewarm.autoprewarm=off")
SCANS = ("seqscan", "indexscan", "bitmapscan", "indexonlyscan")
ACCOUNTS = 4000
ROUNDS = 2
CACHE_BYTES = 16 << 20


@pytest.fixture(scope="module")
def cluster():
    with local_cluster("--readers=1", *(f"--setting={each}" for each in SETTINGS)) as cluster:
        settled(cluster)
        yield cluster


@pytest.fixture
def writer(cluster):
    with cluster.connect() as session:
        yield session


@pytest.fixture
def reader(cluster):
    with cluster.connect(cluster.dsn_of(READER)) as session:
        yield session


def value(session, query):
    return session.execute(query).fetchone()[0]


def replay(writer, reader):
    value(writer, "select pg_logical_emit_message(true, 'flush', '')")  # its commit flushes
    lsn = value(writer, f"select {FLUSH_LSN}")

    def replayed():
        try:
            return value(reader, f"select {REPLAY_LSN} >= '{lsn}'")
        except psycopg.errors.SerializationFailure:  # this query can conflict with recovery too
            return False

    until(replayed, "replay")


def create(session, table, rows=4000):
    """About 35 rows a page."""
    session.execute(f"create table {table} (id int, n int, filler text)")
    session.execute(f"create index {table}_id on {table} (id, n)")
    session.execute(f"insert into {table} {series(1, rows)}")


def series(first, last):
    return f"select g, 0, repeat('x', 190) from generate_series({first}, {last}) g"


def totals(session, table, scan):
    allowed = {scan, "indexscan"} if scan == "indexonlyscan" else {scan}
    session.execute("; ".join(f"set enable_{each} = {each in allowed}" for each in SCANS))
    query = f"select count(*), sum(id), sum(n) from {table} where id >= 0"
    return session.execute(query, prepare=False).fetchone()


def assert_same(writer, reader, table):
    replay(writer, reader)
    expected = totals(writer, table, "seqscan")
    assert {scan: totals(reader, table, scan) for scan in SCANS} == dict.fromkeys(SCANS, expected)


def local_bytes(cluster, writer, relation):
    path = value(writer, f"select pg_relation_filepath('{relation}')")
    return (cluster.pgdata(READER) / path).stat().st_blocks * 512


def skipped(reader):
    return int(value(reader, "show boreal.skipped_records"))


def metrics(cluster):
    url = f"http://127.0.0.1:{cluster.config.metrics_ports[READER]}/metrics"
    with urlopen(url, timeout=TIMEOUT_S) as answer:
        return answer.read().decode()


def vacuum_until_all_visible(writer, table):
    """The reader's feedback may hold it back for a moment."""

    def all_visible():
        # By default, dead items on under 2 % of the pages stay, as on one that was pinned before.
        writer.execute(f"vacuum (index_cleanup on) {table}")
        return value(
            writer, f"select relallvisible = relpages from pg_class where relname = '{table}'"
        )

    until(all_visible, f"{table} to be all-visible")


def test_an_unread_table_is_not_fetched_and_a_read_one_is_replayed(cluster, writer, reader):
    before = skipped(reader)
    create(writer, "cold")
    writer.execute("create unique index cold_built on cold (id)")
    writer.execute("update cold set filler = 'short' where id % 3 = 0")
    writer.execute("select from cold where id % 7 = 0 for share")
    writer.execute("delete from cold where id between 1000 and 3000")
    writer.execute(f"insert into cold {series(3990, 4100)} on conflict do nothing")
    writer.execute("vacuum freeze cold")
    replay(writer, reader)
    assert skipped(reader) > before + 10_000
    for relation in ("cold", "cold_id", "cold_built"):
        assert local_bytes(cluster, writer, relation) == 0
    assert_same(writer, reader, "cold")
    # The pages that were holes are in the files now, and most of them in no buffer.
    writer.execute("update cold set n = 1")
    assert_same(writer, reader, "cold")

    def exported():
        found = re.findall(r'redo_records_total\{outcome="\w+"\} (\S+)', metrics(cluster))
        return len(found) == 2 and min(map(float, found)) > 1000

    until(exported, "both counters in the metrics")


def fetched_pages(cluster):
    return float(re.search(r'page_answers_total\{content="page"\} (\S+)', metrics(cluster))[1])


INDEXES = {
    "btree": ("btree (n)", "n = {}"),
    "gin": ("gin ((array[n])) with (fastupdate = off)", "array[n] @> array[{}]"),
    "pending": ("gin ((array[n])) with (gin_pending_list_limit = 64)", "array[n] @> array[{}]"),
    "gist": ("gist (point(n, n))", "point(n, n) ~= point({0}, {0})"),
    "spgist": ("spgist (point(n, n))", "point(n, n) ~= point({0}, {0})"),
}


@pytest.mark.parametrize("kind", INDEXES)
def test_redo_fetches_no_page_of_a_partly_read_table(cluster, writer, reader, kind):
    (index, condition), table = INDEXES[kind], f"partly_{kind}"
    writer.execute(
        f"create table {table} as select 3 * g as n from generate_series(1, 20000) g;"
        f"create index on {table} using {index}"
    )
    replay(writer, reader)
    reader.execute(hot_pages._NAME, ("0",))  # the agent runs it at any time; its misses count
    reader.execute("set enable_seqscan = off; set jit = off")
    # The reader then holds the index's upper levels, and the table's last page.
    assert value(reader, f"select count(*) from {table} where {condition.format(60000)}") == 1
    before = fetched_pages(cluster)
    writer.execute(f"update {table} set n = n + 1")
    replay(writer, reader)
    assert fetched_pages(cluster) - before < 10  # a query may miss some catalog pages
    count = f"select count(*) from {table} where {condition.format('g')}"
    keys = f"select array_agg(g) from generate_series(4, 60001, 50) g where ({count}) = 1"
    assert value(reader, keys) == list(range(4, 60001, 150))


@pytest.mark.expects("restart")
def test_a_file_system_that_reports_false_holes_loses_no_record(cluster, writer):
    def restart(*wrapper):
        life = cluster.instance_status(READER).incarnation
        command = (*wrapper, *command_line(cluster.config, READER))
        LocalProcesses(cluster.directory).restart(READER, command)
        await_new_life(cluster, READER, life)
        settled(cluster)

    restart(sys.executable, "-P", false_holes.__file__)
    try:
        with cluster.connect(cluster.dsn_of(READER)) as reader:
            create(writer, "misreported", rows=8000)
            assert_same(writer, reader, "misreported")
            writer.execute("delete from misreported where id % 3 = 0")
            assert_same(writer, reader, "misreported")
    finally:
        restart()


def test_pages_that_were_read_ahead_are_not_used_after_a_skipped_record(writer, reader):
    create(writer, "ahead")
    replay(writer, reader)
    reader.execute("select count(*) from ahead where ctid < '(40,0)'")
    writer.execute("delete from ahead where ctid >= '(40,0)' and id % 2 = 0")
    assert_same(writer, reader, "ahead")


@pytest.mark.parametrize(
    ("table", "change"),
    [
        ("deleted", "delete from deleted where id % 50 = 0"),
        ("updated", "update updated set n = 1, filler = '' where id % 50 = 0"),
        ("moved", "update moved set n = 1, filler = repeat('y', 900) where id % 50 = 0"),
        ("unmoved", "begin; update unmoved set n = 1 where id = 1; rollback"),
        ("inserted", f"begin; insert into inserted {series(1, 5)}; rollback"),
        ("copied", None),
    ],
)
def test_index_only_scans_follow_the_visibility_map(cluster, writer, reader, table, change):
    create(writer, table, rows=500)
    writer.execute(f"vacuum {table}")  # creates the map
    writer.execute(f"delete from {table} where id = 2")
    replay(writer, reader)
    reader.execute("set enable_seqscan = off; set enable_bitmapscan = off")
    explain = f"explain (analyze, format json) select id from {table} where id < 3"
    reader.execute(f"select id from {table} where id = 400")  # the reader holds the map now
    vacuum_until_all_visible(writer, table)
    replay(writer, reader)
    assert value(reader, explain)[0]["Plan"]["Heap Fetches"] == 0
    if change:
        writer.execute(change)
    else:
        with (
            writer.transaction(force_rollback=True),
            writer.cursor().copy(f"copy {table} from stdin") as copy,
        ):
            copy.write("7\t7\tx\n")
    replay(writer, reader)
    assert totals(reader, table, "indexonlyscan") == totals(writer, table, "seqscan")


def test_truncation_and_regrowth(cluster, writer, reader):
    create(writer, "regrown")
    replay(writer, reader)
    reader.execute("select count(*) from regrown where ctid > '(60,0)' and ctid < '(80,0)'")
    writer.execute("delete from regrown where id > 1000")

    def truncated():
        writer.execute("vacuum regrown")
        return value(writer, "select pg_relation_size('regrown')") < 40 * 8192

    until(truncated, "vacuum to truncate")
    writer.execute(f"insert into regrown {series(5000, 9000)}")
    assert_same(writer, reader, "regrown")
    writer.execute("truncate regrown")
    writer.execute(f"insert into regrown {series(1, 2000)}")
    assert_same(writer, reader, "regrown")


@pytest.mark.parametrize("strategy", ["file_copy", "wal_log"])
def test_a_new_database_has_its_templates_skipped_records(cluster, writer, reader, strategy):
    writer.execute(f"create database {strategy}_source")
    with cluster.connect(dbname=f"{strategy}_source") as source:
        create(source, "t", rows=500)
    writer.execute(f"create database {strategy} template {strategy}_source strategy {strategy}")
    replay(writer, reader)
    with (
        cluster.connect(dbname=strategy) as copy,
        cluster.connect(cluster.dsn_of(READER), dbname=strategy) as replayed_copy,
    ):
        copy.execute("update t set n = 1")
        assert_same(copy, replayed_copy, "t")


@pytest.fixture
def without_feedback(cluster):
    with psycopg.connect(
        **cluster.admin_address(READER), user=ADMIN, dbname=DATABASE, autocommit=True
    ) as admin:
        admin.execute("alter system set hot_standby_feedback = off")
        admin.execute("alter system set max_standby_streaming_delay = 0")
        admin.execute("select pg_reload_conf()")
        yield
        admin.execute("alter system reset hot_standby_feedback")
        admin.execute("alter system reset max_standby_streaming_delay")
        admin.execute("select pg_reload_conf()")


@pytest.mark.usefixtures("without_feedback")
@pytest.mark.parametrize(
    ("table", "change", "options"),
    [
        ("pruned", "delete from pruned", "index_cleanup off, truncate off"),
        ("visible", f"insert into visible {series(1, 5)}", "truncate off"),
        ("frozen", f"insert into frozen {series(1, 5)}", "freeze"),
    ],
)
def test_a_skipped_record_cancels_an_old_snapshot(cluster, writer, reader, table, change, options):
    create(writer, table, rows=5)
    replay(writer, reader)
    reader.execute("begin isolation level repeatable read; select 1")
    writer.execute(change)

    def canceled():
        writer.execute(f"vacuum ({options}) {table}")
        try:
            reader.execute("select 1")
        except psycopg.Error:
            return True
        return False

    until(canceled, "the recovery conflict")
    assert local_bytes(cluster, writer, table) == 0


def transfer(cluster, table, stop):
    """Keeps the table's totals, while rows move, index pages split and vacuum runs."""
    chance = random.Random(table)
    with cluster.connect() as session:
        session.execute("set synchronous_commit = off; set enable_seqscan = off")
        while not stop.is_set():
            giver, taker = chance.sample(range(1, ACCOUNTS - 5), 2)
            session.execute(
                f"update {table} set n = n - 1 where id between {giver} and {giver} + 5;"
                f"update {table} set n = n + 1 where id between {taker} and {taker} + 5;"
                f"update {table} set filler = repeat('y', 190) where id = {giver}"
            )
            if chance.random() < 0.02:
                session.execute(f"vacuum (truncate off) {table}")


def race(cluster, writer, reader, table):
    """The first scans of a new table fetch its pages while their records are being skipped."""
    create(writer, table, rows=ACCOUNTS)
    replay(writer, reader)
    expected, before = totals(writer, table, "seqscan"), skipped(reader)
    stop = threading.Event()

    def query(scan):
        with cluster.connect(cluster.dsn_of(READER)) as session:
            assert totals(session, table, scan) == expected
            if "amcheck" in cluster.engine.extensions:
                session.execute(f"select bt_index_check('{table}_id', true)")

    with ThreadPoolExecutor(1 + len(SCANS)) as pool:
        load = pool.submit(transfer, cluster, table, stop)
        try:
            until(lambda: load.done() or skipped(reader) > before + 100, "skipped records")
            list(pool.map(query, SCANS))
        finally:
            stop.set()
        load.result()
    assert_same(writer, reader, table)


def test_queries_race_with_replay(cluster, writer, reader):
    if "amcheck" in cluster.engine.extensions:
        writer.execute("create extension amcheck")
    for number in range(ROUNDS):
        race(cluster, writer, reader, f"accounts{number}")


def test_a_promoted_reader_has_the_skipped_records(cluster, writer):
    create(writer, "emptied")
    writer.execute("delete from emptied where id % 2 = 0")
    vacuum_until_all_visible(writer, "emptied")
    create(writer, "thinned")
    writer.execute("delete from thinned where (ctid::text::point)[1] = 20")  # a row of each page
    vacuum_until_all_visible(writer, "thinned")
    expected = totals(writer, "emptied", "seqscan")
    cluster.boreal("failover", f"--target={READER}")
    settled(cluster)
    with cluster.connect(cluster.dsn_of(READER)) as promoted:
        assert [totals(promoted, "emptied", scan) for scan in SCANS] == [expected] * len(SCANS)
        # Vacuum passes over all-visible pages, so only replay could have noted their free space.
        promoted.execute("vacuum emptied")
        size = value(promoted, "select pg_relation_size('emptied')")
        promoted.execute(f"insert into emptied {series(1, 1000)}")
        assert value(promoted, "select pg_relation_size('emptied')") == size
        # A row that fits into none of the gaps does not try each page.
        promoted.execute("vacuum thinned")
        insert = "insert into thinned values (0, 0, repeat('y', 1900))"
        plan = value(promoted, f"explain (analyze, buffers, format json) {insert}")[0]["Plan"]
        assert plan["Shared Hit Blocks"] + plan["Shared Read Blocks"] < 100  # it has 118
    cluster.boreal("verify", "--node=sn-1")


def _await_operations(everyone, more):
    goals = [(each, each.progress.get(Outcome.OK, 0) + more) for each in everyone]
    until(
        lambda: all(each.progress.get(Outcome.OK, 0) >= goal for each, goal in goals),
        f"{more} more operations on each instance",
    )


def cached_bytes(cluster, instance):
    files = (cluster.pgdata(instance) / "base").rglob("*")
    return sum(path.stat().st_blocks * 512 for path in files if path.is_file())


@pytest.mark.long
def test_reads_with_small_caches_across_promotions(cluster):
    """The experiment `cold-readers`, with phases that last until enough has happened."""
    created = "select datname from pg_database where oid >= 16384 and datname <> 'rdsadmin'"
    for (database,) in cluster.query(created):
        cluster.query(f"drop database {database}")  # `verify` has compared them
    cluster.up(f"--cache-size={CACHE_BYTES >> 20}MB", "--setting=shared_buffers=2MB")
    for name in (*cluster.reader_names(), cluster.writer_name()):
        cluster.boreal("restart", "--cold", name)
    settled(cluster)
    workload, history = Versions(name="versions", options={"megabytes": 32}, seed=1), []
    dsns = {name: cluster.dsn_of(name) for name in cluster.instances}
    retrying(cluster.dsn, workload.prepare, TIMEOUT_S)
    await_replay(cluster)
    cluster.take_bundle()  # its checkpoint writes the pages to the local files
    writer = cluster.writer_name()
    until(lambda: cached_bytes(cluster, writer) < 1.5 * CACHE_BYTES, "the cache to shrink")
    everyone = [
        Clients(workload, dsn, clients=2, rate=150, timeout_s=TIMEOUT_S) for dsn in dsns.values()
    ]
    with ExitStack() as running:
        for clients in everyone:
            clients.start()
            running.callback(lambda clients=clients: history.extend(clients.stop()))
        _await_operations(everyone, 300)
        cluster.boreal("failover")
        settled(cluster)
        _await_operations(everyone, 200)
        writer = cluster.writer_name()
        life = cluster.instance_status(writer).incarnation
        cluster.boreal("kill", writer)
        await_new_life(cluster, writer, life)
        settled(cluster)
        _await_operations(everyone, 200)
    history += final_reads(workload, cluster.dsn, dsns)
    for name in ("pages-are-current", "redo-is-skipped"):
        verdict = EXPECTATIONS[name].judge(history)
        assert verdict.holds is VerdictStatus.PASSED, verdict
    retrying(cluster.dsn, lambda session: session.prepare_checks())
    checked = once_applied(cluster.dsn, dsns, lambda session: session.corruption())
    assert checked == dict.fromkeys(dsns, (3, []))
    cluster.boreal("verify", "--node=sn-1")
    for name in dsns:
        assert CrashLog().read(name, cluster.directory / name) == []
