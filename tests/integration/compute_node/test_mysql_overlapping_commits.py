"""Goal: MySQL sends a group of commits while earlier ones are in flight, and reveals none early.

Method: a stock mysqld with the shim and the plugin, on a volume in this process that withholds the
VDL. The agent's interval between groups is set, as it is across zones.
"""

import signal
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from pymysql.constants import COMMAND

from boreal.model import like_aurora
from compute_node.config import ComputeConfig
from compute_node.engines.mysql import plugin
from tests.integration.compute_node.test_mysql_shim_clients import assert_held, query
from tests.support.compute_node.mysql_volume import SETTINGS, MemoryVolume, ShimmedMysql, agent_of
from tests.support.mysql_server import mysql_binaries
from tests.support.waiting import TIMEOUT_S, until


@pytest.fixture(scope="module")
def server():
    with ExitStack() as stack:
        agent = stack.enter_context(agent_of(MemoryVolume(), prefetch=True))
        home, binaries = agent.run_dir.parent, mysql_binaries()
        config = ComputeConfig(
            name="db-1",
            data_dir=home,
            engine_dir=home / "engine",
            host="127.0.0.1",
            control="",
            port=0,
            postgres_port=0,
            master_password="",
            settings=((like_aurora.SETTING, "0"), ("binlog_format", "ROW")),
        )
        plugin.link_libraries(config, binaries)
        plugin.budget_file(config).write_bytes(bytes(plugin.BUDGET_BYTES))
        binaries.account.own(plugin.budget_file(config))
        options = plugin.options(config, writer=True) | plugin.sockets(config)
        running = ShimmedMysql(agent, SETTINGS | options | {"aurora_refusals": ""})
        stack.callback(running.stop, signal.SIGKILL)
        running.start()
        running.allow_clients()
        running.run("GRANT REPLICATION SLAVE ON *.* TO app")
        running.run("CREATE DATABASE d", "CREATE TABLE d.t (word text)")
        agent.lease.set_group_interval(0.001)
        yield running


@pytest.fixture
def threads():
    with ThreadPoolExecutor(8) as pool:
        yield pool


def sent_wal(server):
    return bytes(server.agent.volume.wal)


def insert_in_turn(server, threads, words):
    """Begin each commit once the one before has reached storage; return their futures."""
    answers = []
    for word in words:
        answers.append(threads.submit(server.run, f"INSERT INTO d.t VALUES ('{word}')"))
        # Once in the redo, and once in the binlog.
        until(lambda word=word: sent_wal(server).count(word.encode()) >= 2, f"{word} to be sent")
    return answers


def test_commits_overlap_and_stay_invisible_until_durable(server, threads):
    words = [f"overlapping-{number}" for number in range(4)]
    seen = "SELECT word FROM d.t WHERE word LIKE 'overlapping%' ORDER BY word"
    with server.agent.withholding_vdl():
        answers = insert_in_turn(server, threads, words)
        assert_held(answers[0])
        assert not any(each.done() for each in answers)
        assert server.run(seen) == []
    for each in answers:
        each.result(TIMEOUT_S)
    assert server.run(seen) == [(word,) for word in words]


def read_binlog_until(server, word):
    with server.connect_by_tcp() as session:
        query(session, "SET @source_binlog_checksum = 'CRC32'")
        session._execute_command(COMMAND.COM_BINLOG_DUMP, struct.pack("<IHI", 4, 0, 9))
        while word.encode() not in session._read_packet().get_all_data():
            continue


@pytest.mark.parametrize("before", ["SELECT 1", "FLUSH BINARY LOGS"])
def test_a_replica_gets_no_commit_until_it_is_durable(server, threads, before):
    word = f"replicated-{len(before)}"
    server.run(before)
    with server.agent.withholding_vdl():
        (answer,) = insert_in_turn(server, threads, [word])
        replica = threads.submit(read_binlog_until, server, word)
        assert_held(answer)
        assert_held(replica)
    replica.result(TIMEOUT_S)


@pytest.mark.parametrize(
    ("before", "statements"),
    [
        (
            ["XA START 'x'", "INSERT INTO d.t VALUES ('')", "XA END 'x'"],
            "XA PREPARE 'x'; XA COMMIT 'x'",
        ),
        ([], "CREATE TABLE d.u (n int); FLUSH BINARY LOGS"),
    ],
)
def test_other_changes_are_acknowledged_only_when_durable(server, threads, before, statements):
    with server.connect() as client:
        query(client, *before or ["SELECT 1"])
        for statement in statements.split("; "):
            with server.agent.withholding_vdl():
                answer = threads.submit(query, client, statement)
                assert_held(answer)
            answer.result(TIMEOUT_S)
