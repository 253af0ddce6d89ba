"""Goal: an import by GTIDs cuts over with every change or says why not, and no clone follows it.

Method: the command's `Channel` and `Cutover` call the agent's `ImportChannel` directly, between two
real servers. tests/e2e/imports has whole imports, and a source without GTIDs.
"""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from boreal.errors import Failed
from boreal.mysql_inspection import inventory
from boreal.operations.reporter import Silent
from boreal.rpc.generated import compute_pb2
from boreal.rpc.generated.compute_pb2 import ControlImportRequest, ImportSource
from data_import.comparison import BASELINE
from data_import.mysql import cutover
from data_import.mysql.accounts import read_accounts
from data_import.mysql.address import parse
from data_import.mysql.baseline import Baseline
from data_import.mysql.channel import Channel
from data_import.mysql.exactness import Logging, Verified, read_only_since
from data_import.mysql.target import target_session
from data_import.source import Target
from tests.integration.compute_node.mysql_replication.servers import (
    as_admin,
    new_channel,
    purge_binlogs,
    restart_as_clone,
)
from tests.support.mysql_server import stock_mysql
from tests.support.prepared_mysql import PASSWORD, run
from tests.support.waiting import TIMEOUT_S, until


class Import:
    """The command's steps after the copy. It also stands in for the command's `Agent`."""

    def __init__(self, server, source):
        self._server, self._source = server, source
        self._address = parse(f"mysql://boreal_replication:secret@127.0.0.1:{source.port}")
        self._target = Target(host="127.0.0.1", port=server.config.postgres_port, password=PASSWORD)
        self._notes = {}
        self.recover()

    def recover(self):
        """Do what the agent of a new writer does."""
        self._channel = new_channel(self._server)
        asyncio.run(self._channel.recover(self._server))

    def call(self, action, source=None):
        request = ControlImportRequest(action=action, source=source)
        return asyncio.run(self._channel.control(self._server, request))

    def start(self):
        with self._address.connect() as source, target_session(self._target) as target:
            position = inventory.position(source)
            self._notes = {
                cutover.ACCOUNTS: read_accounts(source).digest(),
                cutover.SOURCE_UUID: source.value("select @@server_uuid"),
                cutover.FIRST: str(position),
            }
            Channel(target, self).start(self._address, source, position)

    def finish(self, reporter=None):
        self._source.run("set global super_read_only = on")
        self.run(cutover.Cutover.run, reporter)

    def doubts(self):
        """Why a cut-over would compare each table, once the source's changes have arrived."""
        with self._address.connect() as source, target_session(self._target) as target:
            position = inventory.position(source)
            until(lambda: Channel(target, self).has_applied(position), "the last change")
            verified = Verified.parse(self._notes[BASELINE])
            found = verified.doubts(source, target, read_only_since(target))
        return {table.name: reason for table, reason in found.items()}

    def run(self, step, reporter=None):
        job = SimpleNamespace(
            name="new",
            target=self._target,
            notes=self._notes,
            remember=self._notes.update,
            reporter=reporter or Silent(),
        )
        schema = SimpleNamespace(address=self._address)
        with self._address.connect() as source, target_session(self._target) as target:
            step(cutover.Cutover(job, source, target, Channel(target, self), schema), TIMEOUT_S)


@pytest.fixture
def following(server, source):
    """An import that has copied one row."""
    source.run("insert into d.t values (1)")
    as_admin(server, "insert into d.t values (1)")
    made = Import(server, source)
    made.start()
    yield made
    made.call(ControlImportRequest.REMOVE)


def assert_no_channel(server):
    with server.connect() as master:
        assert run(master, "show replica status") == []
        assert run(master, "select user from mysql.user where user = 'boreal_import'") == []
        assert run(master, "show tables from mysql like 'boreal_import%'") == []
        run(master, "delete from d.t")


def test_a_cutover_can_be_repeated_after_a_kill_and_a_failover(following, server, source):
    source.run("insert into d.t values (2)")
    following.call(ControlImportRequest.SUSPEND)  # as a cut-over that is then killed
    source.run("update d.t set n = n + 10")
    server.start()
    following.recover()
    described = following.call(ControlImportRequest.DESCRIBE)
    assert described.state == compute_pb2.ImportChannel.FOLLOWING
    for _ in range(2):
        following.finish()
        assert as_admin(server, "select n from d.t order by n") == [(11,), (12,)]
    assert_no_channel(server)


def test_a_clone_does_not_follow(following, server):
    restart_as_clone(server)
    following.recover()
    assert_no_channel(server)
    with pytest.raises(Failed, match="no longer follows"):
        following.finish()


@pytest.mark.parametrize(
    ("statement", "reason"),
    [
        ("create definer = boreal_admin@localhost procedure d.p() do 1", "SYSTEM_USER"),
        ("create table d.small (n int) row_format = compressed", "does not support"),
        ("create definer = boreal_import@localhost view d.v as select 1", "is reserved"),
        ("reset binary logs and gtids", "was reset"),
        ("set binlog_format = statement; update d.t set n = 2", "require_row_format"),
    ],
    ids=["definer", "compressed", "applier", "reset", "statement"],
)
def test_a_change_that_cannot_be_followed_fails_the_cutover(following, source, statement, reason):
    following.call(ControlImportRequest.SUSPEND)
    source.run(*statement.split(";"))
    with pytest.raises(Failed, match=reason):
        following.finish()


def test_a_purged_binlog_fails_the_cutover(following, source):
    following.call(ControlImportRequest.SUSPEND)
    source.run("delete from d.t")
    purge_binlogs(source)
    with pytest.raises(Failed, match="purged"):
        following.finish()


def test_a_failed_start_leaves_nothing(server, source):
    invalid = ImportSource(host="127.0.0.1", port=source.port, transactions="no set")
    with pytest.raises(Failed, match="GTID"):
        Import(server, source).call(ControlImportRequest.START, invalid)
    assert_no_channel(server)


def await_next_second(source):
    """Update times have whole seconds, and a baseline begins a quarter of a second early."""
    ((now,),) = source.run("select unix_timestamp()")
    until(lambda: source.run("select @@timestamp")[0][0] > now + 1.25, "the next second")


def test_the_cutover_compares_what_either_server_changed_after_verify(server, source):
    tables = ("cold", "wrong", "local", "hot")
    for table in tables:
        create = f"create table d.{table} (n int auto_increment key, v int as (7)) select 1 n"
        source.run(create)
        as_admin(server, create)
    as_admin(server, "update d.wrong set n = 2", "alter table d.cold auto_increment = 50")
    made, said = Import(server, source), []
    made.start()
    await_next_second(source)
    made.run(cutover.Cutover.verify)
    assert as_admin(server, "select n from d.wrong") == [(1,)]
    source.run("set sql_log_bin = 0", "insert d.hot (n) values (2)")
    source.run("insert d.hot (n) values (3)")
    made.call(ControlImportRequest.SUSPEND)
    as_admin(server, "delete from d.local")

    made.finish(SimpleNamespace(notice=said.append, phase=Silent().phase))

    for table in tables:
        assert as_admin(server, f"table d.{table}") == source.run(f"table d.{table}")
    assert "2 tables were equal" in said[0]
    assert "set sql_log_bin since the last comparison: d.hot, d.local, d.wrong" in said[1]
    assert "not compared: virtual columns: d.cold.v" in said[2]
    assert as_admin(server, "insert d.cold () values ()", "select max(n) from d.cold") == [(50,)]


def test_the_cutover_reads_no_table_whose_changes_arrive_exactly(server, source):
    cascade = "foreign key (n) references {} (n) on delete cascade"
    both = {
        "child": f"n int key, {cascade.format('t')}",
        "computed": "n int key, twice int as (2 * n) stored",
        "dependent": f"n int key, {cascade.format('computed')}",
        "keyless": "n int",
        "idle": "n int",
    }
    creates = [f"create table {name} ({columns})" for name, columns in both.items()]
    creates += ["create database `sys.d`", "create table `sys.d`.filtered (n int key)"]
    source.run(
        *("use d", *creates, "create table signed (n int key)"),
        f"create table orphaned (n int key, {cascade.format('t')})",
        "create table collated (n char(1) key) collate utf8mb4_0900_ai_ci",
    )
    as_admin(
        server,
        *("use d", *creates, "create table signed (n int unsigned key)"),
        "create table orphaned (n int key)",
        "create table collated (n char(1) key) collate utf8mb4_bin",
    )
    made, said = Import(server, source), []
    made.start()
    await_next_second(source)
    made.run(cutover.Cutover.verify)
    written = ("t", "child", "computed", "dependent", "keyless", "late")
    written += ("signed", "orphaned", "collated")
    source.run(
        *("use d", "create table late (n int key)"),
        *(f"insert {table} (n) values (1), (2)" for table in written),
        *("delete from t where n = 1", "insert `sys.d`.filtered values (1)"),
    )
    assert made.doubts() == {
        "computed": "they have stored generated columns",
        "dependent": "a foreign key cascades to them from such a table",
        "keyless": "they have no primary key",
        "signed": "their columns are defined differently here",
        "orphaned": "their cascades are defined differently here",
        "collated": "their columns are defined differently here",
        "filtered": "the replication's filter matches their names",
        "late": "they were created since the last comparison began",
    }

    made.finish(SimpleNamespace(notice=said.append, phase=lambda text, _: said.append(text)))

    assert "3 tables were equal" in said[0]
    assert "compared the checksums of 8 tables" in said
    copied = [text.partition(" ")[0] for text in said if "is copied again" in text]
    assert copied == ["d.orphaned", "sys.d.filtered"]
    for table in written:
        assert as_admin(server, f"table d.{table}") == source.run(f"table d.{table}")


@pytest.mark.parametrize("begins_early", [False, True])
def test_a_cascade_that_only_the_new_cluster_runs_is_undone(
    following, server, source, begins_early
):
    """A replica keeps a statement's first `foreign_key_checks` for the rows of its triggers."""
    source.run(
        "use d",
        "create table child (n int key, foreign key (n) references t (n) on delete cascade)",
        "insert child values (1)",
        "create table purges (n int key)",
        """create trigger purging after insert on purges for each row begin
            set foreign_key_checks = 0; delete from t; set foreign_key_checks = 1; end""",
    )
    await_next_second(source)
    with source.connect() as purging, purging.cursor() as cursor:
        cursor.execute("begin")
        if begins_early:
            cursor.execute("insert d.purges values (1)")
        following.run(cutover.Cutover.verify)
        if not begins_early:
            cursor.execute("insert d.purges values (1)")
        cursor.execute("commit")
    assert list(following.doubts()) == ["child"]
    assert (as_admin(server, "table d.child"), source.run("table d.child")) == ([], [(1,)])

    following.finish()

    assert as_admin(server, "table d.child") == [(1,)]


def test_a_cutover_without_verify_compares_before_writes_stop(following, server, source):
    said = []

    def stop_writes(text, _):
        said.append(text)
        source.run("insert d.t values (2)", "set global super_read_only = on")

    await_next_second(source)
    following.run(cutover.Cutover.run, SimpleNamespace(notice=said.append, phase=stop_writes))

    assert said[0] == "compared the checksums of 1 tables"
    assert said[1].startswith("1 tables were equal")
    assert as_admin(server, "table d.t") == [(1,), (2,)]


def test_an_unlogged_session_is_noticed_without_performance_schema():
    with stock_mysql({"performance_schema": "OFF"}) as source:
        source.run("create user mover", "grant select, replication client on *.* to mover")
        with parse(f"mysql://mover@127.0.0.1:{source.port}").connect() as session:
            before = Logging.of(session)
            source.run("set sql_log_bin = 0")
            after = Logging.of(session)
    assert not before.gap
    assert after.set_at != before.set_at
    assert "does not show whether that session has ended" in after.gap


def test_a_write_that_the_binlog_may_lack_is_never_trusted(following, server, source):
    def doubt_after(*statements, then=lambda: None):
        following.run(cutover.Cutover.verify)
        source.run(*statements, "update d.t set n = n + 1")
        then()
        return following.doubts().get("t", "")

    def suspend_briefly():
        following.call(ControlImportRequest.SUSPEND)
        following.call(ControlImportRequest.RESUME)

    def fail_over():
        server.start()
        following.recover()

    source.run("create procedure d.unlogged() set sql_log_bin = 0")
    await_next_second(source)
    assert "has set sql_log_bin" in doubt_after("call d.unlogged()", "set sql_log_bin = 1")
    assert "has set binlog_row_image" in doubt_after("set binlog_row_image = minimal")
    assert "has accepted writes" in doubt_after(then=suspend_briefly)
    assert "the new cluster has restarted" in doubt_after(then=fail_over)
    assert "run DDL" in doubt_after("truncate d.t", "insert d.t values (1)")
    await_next_second(source)
    assert doubt_after() == ""
    with source.connect() as unlogged:
        run(unlogged, "set sql_log_bin = 0")
        assert "had sql_log_bin=OFF" in doubt_after()
        run(unlogged, "insert d.t values (0)")
    following.finish()
    assert (0,) in as_admin(server, "table d.t")


def test_a_baseline_misses_no_change(source):
    source.run(
        "use d",
        "create table child (n int, foreign key (n) references t (n) on delete cascade)",
        "create table parts (n int) partition by hash (n) partitions 3",
        *(f"create table {name} (n int)" for name in ("cold", "slow", "replaced")),
        *(f"insert {name} values (1)" for name in ("t", "child", "cold", "replaced")),
    )
    address = parse(f"mysql://boreal_replication:secret@127.0.0.1:{source.port}")
    with address.connect() as session, address.connect() as slow:
        slow.rows("begin")
        slow.rows("insert d.slow values (1)")
        await_next_second(source)
        baseline = Baseline.of(session)
        assert len(baseline.unchanged_tables(session)) == 6
        slow.rows("commit")
        source.run("use d", "drop table replaced", "create table replaced (n int)")
        source.run("use d", "delete from t", "insert parts values (1)", "flush tables")
        source.run("use d", "analyze table t, parts", "check table child")
        assert baseline.unchanged_tables(session) == {inventory.Name("d", "cold")}
        source.run("truncate d.cold")
        assert baseline.unchanged_tables(session) == set()


def test_a_baseline_allows_for_the_coarse_clock_of_update_times(source):
    source.run("insert d.t values (1)")
    ((updated_at,),) = source.run(
        "set information_schema_stats_expiry = 0",
        "select unix_timestamp(update_time) from information_schema.tables where table_name = 't'",
    )
    with parse(f"mysql://boreal_replication:secret@127.0.0.1:{source.port}").connect() as session:
        for later_s, unchanged in ((1.01, 0), (1.3, 1)):
            session.rows(f"set timestamp = {updated_at + later_s}")
            assert len(Baseline.of(session).unchanged_tables(session)) == unchanged


def test_the_channel_applies_lock_none(following, server, source):
    source.run(
        "alter table d.t force, lock = none",
        "create index i on d.t (n) lock = none",
        "insert into d.t values (2)",
    )
    following.finish()
    assert as_admin(server, "select n from d.t force index (i)") == [(1,), (2,)]
