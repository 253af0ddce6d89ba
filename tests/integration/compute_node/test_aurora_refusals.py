"""What Aurora refuses fails, and with boreal.like_aurora=0 is accepted and logged once.

Method: the examples of the table of differences, on single servers with Boreal's extension. A
reader is such a server in standby mode.
"""

from contextlib import closing, contextmanager

import psycopg
import pytest

from boreal.engines.differences.postgres_refusals import REFUSALS
from boreal.model import like_aurora
from compute_node.config import ADMIN, MASTER
from compute_node.engines.postgres.names import SLOT
from compute_node.engines.postgres.server import refusals
from tests.support.prepared_postgres import prepared_postgres
from tests.support.waiting import until

TURNED_ON = {"rds.logical_replication": "1", "max_prepared_transactions": "10"}
each_refusal = pytest.mark.parametrize("refusal", REFUSALS, ids=lambda each: each.rule)


@contextmanager
def _server(chosen, *, is_reader=False):
    settings = {"wal_level": "logical", **chosen, **refusals.settings(chosen)}
    with prepared_postgres(settings) as server:
        if is_reader:
            with server.connect() as session:
                session.execute("select pg_create_logical_replication_slot('kept', 'pgoutput')")
            server.stop()
            (server.data / "standby.signal").touch()
            server.start()
        yield server


def _pair(chosen):
    with _server(chosen) as writer, _server(chosen, is_reader=True) as reader:
        yield {False: writer, True: reader}


@pytest.fixture(scope="module")
def strict():
    yield from _pair({})


@pytest.fixture(scope="module")
def turned_on():
    yield from _pair(TURNED_ON)


@pytest.fixture(scope="module")
def lenient():
    yield from _pair({like_aurora.SETTING: "0"})


def _run(server, statements, user=MASTER):
    """The last statement's rows. An open transaction is rolled back, and so is a prepared one."""
    with closing(server.connect(user=user)) as session:
        for statement in statements.split("; "):
            cursor = session.execute(statement)
        rows = cursor.fetchall() if cursor.description else None
        for (name,) in session.execute("select gid from pg_prepared_xacts").fetchall():
            session.execute(f"rollback prepared '{name}'")
        for (name,) in session.execute(
            "select slot_name from pg_replication_slots where temporary"
        ).fetchall():
            session.execute("select pg_drop_replication_slot(%s)", (name,))
        return rows


def _accepted_example(refusal):
    """A standby creates a slot only when its primary writes, so it reads an existing one."""
    if refusal.rule == "decoding-on-reader":
        return (
            "select pg_logical_slot_peek_binary_changes("
            "'kept', null, null, 'proto_version', '1', 'publication_names', 'any')"
        )
    return refusal.example


def _logged(server, rule):
    log = (server.socket_directory / "postgres.log").read_text()
    return log.count(f"Aurora would refuse this ({rule})")


@each_refusal
def test_it_is_refused_with_auroras_sqlstate(strict, refusal):
    with pytest.raises(psycopg.Error) as raised:
        _run(strict[refusal.on_reader], refusal.example)
    assert raised.value.sqlstate == refusal.code
    assert str(raised.value).startswith(refusal.message.partition("%s")[0])
    assert (refusal.unless or "boreal.like_aurora=0") in raised.value.diag.message_hint


@each_refusal
def test_with_the_opt_out_it_is_accepted_and_logged_once(lenient, refusal):
    server = lenient[refusal.on_reader]
    for _ in range(2):
        _run(server, _accepted_example(refusal))
    assert _logged(server, refusal.rule) == 1


@each_refusal
def test_the_agent_is_refused_nothing(strict, refusal):
    _run(strict[refusal.on_reader], _accepted_example(refusal), user=ADMIN)
    assert _logged(strict[refusal.on_reader], refusal.rule) == 0


@each_refusal
def test_only_its_own_parameter_ends_a_refusal(turned_on, refusal):
    if refusal.unless:
        _run(turned_on[refusal.on_reader], refusal.example)
    else:
        with pytest.raises(psycopg.Error, match="Aurora refuses this"):
            _run(turned_on[refusal.on_reader], refusal.example)


def test_every_listed_function_is_a_built_in_one(strict):
    names = {name for each in REFUSALS for name in each.objects}
    known = _run(strict[False], "select prosrc from pg_proc where prolang = 12")
    assert names <= {name for (name,) in known}


@pytest.mark.parametrize(
    "statements",
    [
        "select case when pg_is_in_recovery() then pg_last_xact_replay_timestamp() end",
        "select pg_current_wal_lsn() - replay_lsn from pg_stat_replication",
        "begin; create role ordinary noreplication; alter role ordinary login",
        "begin; create extension earthdistance cascade",
    ],
)
def test_what_aurora_accepts_passes(strict, statements):
    _run(strict[False], statements)


@pytest.mark.parametrize(
    "statements",
    [
        "select * from pg_stat_wal",
        "do $$ begin perform pg_ls_waldir();end $$",
        "set debug_parallel_query = on; select pg_last_wal_replay_lsn()",
        "begin; create role plain; alter role plain replication",
    ],
)
def test_other_ways_to_the_same_thing_are_refused(strict, statements):
    with pytest.raises(psycopg.Error, match="Aurora refuses this"):
        _run(strict[False], statements)


def test_a_change_stream_can_connect_to_the_writer_only(turned_on, lenient):
    turned_on[False].connect(user=MASTER, replication="database").close()
    lenient[True].connect(user=MASTER, replication="database").close()
    with pytest.raises(psycopg.OperationalError, match="cannot be used while in recovery"):
        turned_on[True].connect(user=MASTER, replication="database")


def test_the_agents_replication_is_hidden_and_a_users_is_shown(turned_on):
    server = turned_on[False]
    senders = "select count(*) from pg_stat_replication"
    slots = "select slot_name from pg_replication_slots order by 1"
    with (
        server.connect(replication="true") as agent,
        server.connect(user=MASTER, replication="database") as stream,
    ):
        agent.pgconn.exec_(f"CREATE_REPLICATION_SLOT {SLOT} TEMPORARY PHYSICAL".encode())
        stream.pgconn.exec_(b"CREATE_REPLICATION_SLOT mine TEMPORARY LOGICAL pgoutput")
        with server.connect() as admin, server.connect(user=MASTER) as master:
            until(lambda: admin.execute(senders).fetchall() == [(2,)], "both walsenders")
            assert admin.execute(slots).fetchall() == [(SLOT,), ("mine",)]
            assert master.execute(slots).fetchall() == [("mine",)]
            assert master.execute(senders).fetchall() == [(1,)]
        agent.pgconn.exec_(f"DROP_REPLICATION_SLOT {SLOT}".encode())
        stream.pgconn.exec_(b"DROP_REPLICATION_SLOT mine")


@pytest.mark.parametrize("view", ["pg_available_extensions", "pg_available_extension_versions"])
def test_only_the_opt_out_lists_extensions_that_aurora_lacks(strict, lenient, view):
    query = f"select distinct name from {view} where name in ('file_fdw', 'hstore') order by 1"
    assert _run(strict[False], query) == [("hstore",)]
    assert _run(lenient[False], query) == [("file_fdw",), ("hstore",)]
