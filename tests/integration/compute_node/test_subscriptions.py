"""Subscriptions inherited from another cluster never reach their publisher; own ones run.

A PostgreSQL with the extension subscribes to a second one. It is restarted with the launcher
held, as in a promotion, and then released under one identity or another.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from boreal.model.cluster_id import rewound
from compute_node.engines.postgres.server import subscriptions
from compute_node.orders import ClusterIdentity
from tests.support.admin_sessions import admin_sessions
from tests.support.prepared_postgres import PreparedPostgres, prepared_postgres
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import until

PARENT = ClusterIdentity(id="vol-parent")
CLONE = ClusterIdentity(id="vol-clone", inherited=True)
CLONE_THAT_RAN = ClusterIdentity(id="vol-clone")
REWOUND = ClusterIdentity(id=rewound(PARENT.id, 7))

STATE = "select subenabled, subslotname::text from pg_subscription"
ATTACHED, DETACHED = [(True, "taken")], [(False, None)]
LAUNCHER = "select wait_event from pg_stat_activity where backend_type like '%replication launcher'"
HELD, RUNNING = [("Extension",)], [("LogicalLauncherMain",)]
SLOTS = "select slot_name::text from pg_replication_slots order by 1"


@pytest.fixture(name="publisher", scope="module")
def _publisher() -> Iterator[StockPostgres]:
    with stock_postgres({"wal_level": "logical", "log_connections": "on"}) as server:
        server.run("create table sent (n int)", "create publication sent for table sent")
        yield server


@pytest.fixture(name="server", scope="module")
def _server() -> Iterator[PreparedPostgres]:
    with prepared_postgres({"wal_retrieve_retry_interval": "100ms"}) as server:
        server.run("create database shop")
        server.run("create table sent (n int primary key)", database="shop")
        yield server


@pytest.fixture(autouse=True)
def _subscription(server: PreparedPostgres, publisher: StockPostgres) -> Iterator[None]:
    """In catalogs that record no cluster, as an earlier release leaves them."""
    source = f"host={publisher.socket_directory} user=postgres dbname=postgres"
    with server.connect("shop") as session:
        session.execute("alter role boreal_admin reset all")
        session.execute(
            f"create subscription taken connection '{source}' publication sent"
            " with (copy_data = false)".encode()
        )
    yield
    server.run("drop subscription if exists taken", database="shop")
    active = "select slot_name from pg_replication_slots where active"
    until(lambda: publisher.run(active) == [], "the walsenders to release their slots")
    publisher.run("select pg_drop_replication_slot(slot_name) from pg_replication_slots")


def connections(publisher: StockPostgres) -> int:
    log = (publisher.socket_directory / "postgres.log").read_text()
    return log.count("replication connection authorized")


async def start_as(server: PreparedPostgres, cluster: ClusterIdentity) -> None:
    server.stop()
    subscriptions.hold(server.data, server.engine.account)
    server.start()
    until(lambda: server.run(LAUNCHER) == HELD)
    async with admin_sessions(server) as sessions:
        await subscriptions.release(sessions, server.data, cluster)


@pytest.mark.parametrize(
    ("starts", "state"),
    [
        ([PARENT, PARENT], ATTACHED),
        ([CLONE_THAT_RAN], ATTACHED),
        ([CLONE_THAT_RAN, ClusterIdentity()], ATTACHED),
        ([CLONE], DETACHED),
        ([PARENT, CLONE_THAT_RAN], DETACHED),  # after a backtrack to before its first start
    ],
)
async def test_only_another_clusters_subscriptions_are_detached(
    server: PreparedPostgres, starts: list[ClusterIdentity], state: object
) -> None:
    for cluster in starts:
        await start_as(server, cluster)
    until(lambda: server.run(LAUNCHER) == RUNNING)
    assert server.run(STATE) == state


async def test_a_subscription_is_disabled_once_after_its_cluster_gave_up_commits(
    server: PreparedPostgres,
) -> None:
    for cluster in (PARENT, REWOUND):
        await start_as(server, cluster)
    assert server.run(STATE) == [(False, "taken")]
    server.run("alter subscription taken enable", database="shop")
    # PARENT stands for a region that takes over by a switchover, and has had no failover.
    for cluster in (PARENT, REWOUND):
        await start_as(server, cluster)
    assert server.run(STATE) == ATTACHED


async def test_a_clone_neither_connects_nor_drops_slots(
    server: PreparedPostgres, publisher: StockPostgres
) -> None:
    """Not even the tablesync slot of a table that the parent is still copying."""
    server.stop()
    server.start({"max_logical_replication_workers": "0"})
    ((tablesync,),) = server.run(
        "update pg_subscription_rel set srsubstate = 'd'",
        "insert into pg_replication_origin select 9, format('pg_%s_%s', srsubid, srrelid)"
        " from pg_subscription_rel",
        "select format('pg_%s_sync_%s_%s', srsubid, srrelid, system_identifier)"
        " from pg_subscription_rel, pg_control_system()",
        database="shop",
    )
    with publisher.connect() as session:
        session.execute("select pg_create_logical_replication_slot(%s, 'pgoutput')", [tablesync])
    before = connections(publisher)
    await start_as(server, CLONE)
    until(lambda: server.run(LAUNCHER) == RUNNING)
    server.run("drop subscription taken", database="shop")
    assert connections(publisher) == before
    assert publisher.run(SLOTS) == [(tablesync,), ("taken",)]
    assert server.run("select * from pg_replication_origin") == []


async def test_what_is_enabled_on_a_clone_stays_enabled(
    server: PreparedPostgres, publisher: StockPostgres
) -> None:
    await start_as(server, CLONE)
    publisher.run("select pg_create_logical_replication_slot('own', 'pgoutput')")
    server.run(
        "alter subscription taken set (slot_name = 'own')",
        "alter subscription taken enable",
        database="shop",
    )
    await start_as(server, CLONE)  # the control plane had not heard that the first writer served
    publisher.run("insert into sent values (1)")
    until(lambda: server.run("select n from sent", database="shop") == [(1,)])


async def test_a_prepared_transaction_does_not_keep_a_clone_down(server: PreparedPostgres) -> None:
    server.run(
        *("begin", "alter subscription taken set (binary = true)", "prepare transaction 'open'"),
        database="shop",
    )
    await start_as(server, CLONE)
    assert server.run(LAUNCHER) == HELD
    server.run("commit prepared 'open'", database="shop")
    await start_as(server, CLONE_THAT_RAN)
    assert server.run(STATE) == DETACHED
