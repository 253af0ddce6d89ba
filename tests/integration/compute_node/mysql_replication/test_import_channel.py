"""Goal: an import by GTIDs cuts over with every change or says why not, and no clone follows it.

Method: the command's `Channel` and `Cutover` call the agent's `ImportChannel` directly, between two
real servers. tests/e2e/imports has whole imports, and a source without GTIDs.
"""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from boreal.errors import Failed
from boreal.rpc.generated import compute_pb2
from boreal.rpc.generated.compute_pb2 import ControlImportRequest, ImportSource
from boreal_cli.imports import cutover_budget
from boreal_cli.imports.mysql import comparison, cutover, inventory
from boreal_cli.imports.mysql.accounts import read_accounts
from boreal_cli.imports.mysql.address import parse
from boreal_cli.imports.mysql.channel import Channel
from boreal_cli.imports.mysql.session import target_session
from boreal_cli.imports.source import Target
from boreal_cli.reporter import Silent
from compute_node.engines.mysql.replication.import_channel import ImportChannel
from tests.integration.compute_node.mysql_replication.servers import (
    as_admin,
    purge_binlogs,
    restart_as_clone,
)
from tests.support.prepared_mysql import PASSWORD, run
from tests.support.waiting import TIMEOUT_S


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
        self._channel = ImportChannel(self._server.config)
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
                comparison.COMPARED: str(source.value("select unix_timestamp()")),
                cutover.FIRST: str(position),
            }
            Channel(target, self).start(self._address, source, position)

    def finish(self, reporter=None):
        self._source.run("set global super_read_only = on")
        job = SimpleNamespace(
            name="new",
            target=self._target,
            notes=self._notes,
            remember=self._notes.update,
            reporter=reporter or Silent(),
        )
        schema = SimpleNamespace(address=self._address)
        with self._address.connect() as source, target_session(self._target) as target:
            cutover.Cutover(job, source, target, Channel(target, self), schema).run(TIMEOUT_S)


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


@pytest.mark.heavy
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
    ],
    ids=["definer", "compressed", "applier", "reset"],
)
def test_a_change_that_cannot_be_followed_fails_the_cutover(following, source, statement, reason):
    following.call(ControlImportRequest.SUSPEND)
    source.run(statement)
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


def test_large_tables_are_compared_while_the_cluster_takes_writes(server, source, monkeypatch):
    monkeypatch.setattr(cutover_budget, "BUDGET_BYTES", 0)
    source.run("create table d.wrong (n int key)")
    as_admin(server, "create table d.wrong (n int key)", "insert d.wrong values (1)")
    made, notices = Import(server, source), []
    made.start()

    class Client(Silent):
        def notice(self, text):
            notices.append(text)
            if "takes writes now" in text:
                as_admin(server, "insert d.t values (2)")

    with pytest.raises(Failed, match=r"the source's: `d`\.`wrong`\. "):
        made.finish(Client())
    assert as_admin(server, "table d.t") == [(2,)]
    made.finish(Client())
    assert "WARNING" in notices[-1]
