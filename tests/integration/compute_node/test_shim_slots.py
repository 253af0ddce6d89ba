"""The shim's replication slot operations.

Goal: slots are loaded without a restart, a lagging slot is invalidated with a reason, and
subscribers confirm all changes before they are disconnected. Method: stock PostgreSQL with the
shim, and a `pg_recvlogical` that reports its position only on request.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace

import psycopg
import pytest

from boreal.types import WAL_SEGMENT_BYTES, parse_lsn
from compute_node.engines.postgres.bundles.slot_persistence import SlotSaver, slots_behind
from compute_node.engines.postgres.server import slots
from tests.support.handed_over import shim_library
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import TIMEOUT_S, until

CREATE = "select pg_create_logical_replication_slot('s', 'pgoutput')"
SLOT = "select restart_lsn::text, confirmed_flush_lsn::text, wal_status from pg_replication_slots"
END_OF_LOG = "select pg_current_wal_flush_lsn()::text"


@pytest.fixture(name="server")
def _server() -> Iterator[StockPostgres]:
    with stock_postgres(
        {"wal_level": "logical", "wal_keep_size": "0"},
        environment={"LD_PRELOAD": str(shim_library())},
    ) as server:
        server.run(CREATE, "create table t (i int)", "create publication p for table t")
        yield server


def load(server: StockPostgres, *settings: str) -> None:
    with server.connect() as session:
        for setting in settings:
            session.execute(f"set {setting}".encode())
        session.execute(f"load '{shim_library()}'".encode())


def test_slots_are_loaded_while_postgresql_runs(server: StockPostgres) -> None:
    before, state = server.run(SLOT), slots.read(server.data).states["s"]
    server.run("select pg_drop_replication_slot('s')")
    for directory in (server.data, server.data / "boreal" / "slots"):
        slot = directory / slots.DIRECTORY / "s"
        slot.mkdir(parents=True)
        (slot / "state").write_bytes(state)
        for path in (slot, slot / "state"):
            server.engine.account.own(path)
    load(server)
    shutil.rmtree(server.data / "boreal")
    assert server.run(SLOT) == before
    server.run("insert into t values (1)")
    server.run("select pg_replication_slot_advance('s', pg_current_wal_flush_lsn())", "checkpoint")


def test_a_slot_that_is_invalidated_says_why(server: StockPostgres) -> None:
    server.run("insert into t values (1)", "select pg_switch_wal()", "insert into t values (2)")
    load(server, "boreal.oldest_segment = '2'")
    ((restart, _, status),) = server.run(SLOT)
    assert (restart, status) == (None, "lost")
    with pytest.raises(psycopg.Error, match="exceeded the maximum reserved size"):
        server.run("select pg_logical_slot_get_binary_changes('s', null, null)")


async def test_slots_of_every_kind_stop_holding_wal(server: StockPostgres) -> None:
    with server.connect() as user:
        user.execute("select pg_create_physical_replication_slot('physical', true)")
        user.execute("select pg_copy_physical_replication_slot('physical', 'copied')")
        user.execute("select pg_create_physical_replication_slot('unused')")
        server.run("insert into t values (1)", "select pg_switch_wal()", "insert into t values (2)")
        user.execute("select pg_create_logical_replication_slot('temporary', 'pgoutput', true)")
        server.run("select pg_switch_wal()", "insert into t values (3)")
        async with await psycopg.AsyncConnection.connect(user.info.dsn, autocommit=True) as session:
            assert await slots_behind(session, 1) == []
            assert await slots_behind(session, 3) == ["copied", "physical", "s", "temporary"]
            load(server, "boreal.oldest_segment = '3'")
            assert await slots_behind(session, 3) == []
    server.run("checkpoint")
    assert not (server.data / "pg_wal" / "000000010000000000000001").exists()


async def limit_retained_wal(server: StockPostgres, limit: str, durable: int) -> None:
    """Have a writer with this max_slot_wal_keep_size and VDL check its slots once."""
    with server.connect() as user:
        connect = partial(psycopg.AsyncConnection.connect, user.info.dsn, autocommit=True)
    async with await connect() as connection:

        async def session():
            return connection

        async def load_shim(*settings):
            load(server, *settings)

        postgres = SimpleNamespace(
            session=session,
            connect=lambda: nullcontext(connection),
            load_shim=load_shim,
            slot_wal_limit=limit,
        )
        context, stored = SimpleNamespace(postgres=postgres), slots.read(server.data)
        saver = SlotSaver(context, None, stored, durable=lambda: durable, pgmrpl=lambda: 0)
        await saver.limit_retained_wal()


async def test_the_writer_invalidates_only_slots_beyond_the_users_limit(
    server: StockPostgres,
) -> None:
    """The slot `s` needs segment 1, and `recent` needs segment 2, the oldest that is kept."""
    server.run("select pg_switch_wal()", "insert into t values (1)", "checkpoint")
    server.run("select pg_create_physical_replication_slot('recent', true)")
    durable = 4 * 1024**3 + 3 * WAL_SEGMENT_BYTES - 1
    lost = "select slot_name::text from pg_replication_slots where wal_status = 'lost'"
    for limit, expected in (("-1", []), ("5000", []), ("4GB", [("s",)])):
        await limit_retained_wal(server, limit, durable)
        assert server.run(lost) == expected


async def test_without_a_limit_only_an_integrations_slot_is_given_up(server: StockPostgres) -> None:
    integration, users = "zero_etl_0123abcd_0123456789abcdef", "zero_etl_orders"
    for name in (integration, users):
        server.run(f"select pg_create_logical_replication_slot('{name}', 'pgoutput')")
    usable = (
        "select slot_name::text from pg_replication_slots where wal_status <> 'lost' order by 1"
    )
    for durable, expected in ((1024**3, ["s", integration, users]), (1024**4, ["s", users])):
        await limit_retained_wal(server, "-1", durable)
        assert [name for (name,) in server.run(usable)] == expected


def test_subscribers_confirm_all_changes_before_they_are_disconnected(
    server: StockPostgres,
) -> None:
    process = subprocess.Popen(
        [
            *(server.engine.tool("pg_recvlogical"), f"--host={server.socket_directory}"),
            *("--port=5432", "--username=postgres", "--dbname=postgres", "--slot=s", "--start"),
            *("--file=-", "--status-interval=0", "--no-loop"),
            *("--option=proto_version=1", "--option=publication_names=p"),
        ],
        stdout=subprocess.DEVNULL,
    )
    try:
        # A walsender that has its slot but does not stream yet would just be terminated.
        until(lambda: server.run("select state from pg_stat_replication") == [("streaming",)])
        server.run("insert into t values (1)")
        ((end,),) = server.run(END_OF_LOG)
        load(server, "boreal.stop_senders = on")
        process.wait(TIMEOUT_S)
    finally:
        process.kill()
        process.wait()
    ((_, confirmed, _),) = server.run(SLOT)
    assert parse_lsn(confirmed) >= parse_lsn(end)
