"""aurora_replica_status() shows the topology to any role in any database, and nothing more.

The rows are built from constructed statuses, and queried in a bootstrapped PostgreSQL.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import psycopg
import pytest
from aws_advanced_python_wrapper.database_dialect import AuroraPgDialect, GlobalAuroraPgDialect

from boreal.names import HOST
from boreal.rpc.generated import common_pb2, compute_pb2, control_pb2
from compute_node.cluster_view import ClusterView
from compute_node.config import ADMIN, MASTER
from compute_node.engines.postgres.server.replica_status import (
    FILE,
    GLOBAL_FILE,
    ReplicaStatusFile,
)
from compute_node.global_status import instance_rows, region_rows
from compute_node.replica_status import replica_status
from tests.support.compute_node.agent_kit import global_view
from tests.support.prepared_postgres import PreparedPostgres, prepared_postgres

NOW = datetime(2026, 11, 23, 3, 30, tzinfo=UTC)
NAME = "db-2"
INCARNATIONS = {name: f"{n:032x}" for n, name in enumerate(("db-1", "db-2", "db-3"), start=1)}


def status(
    name: str, state: compute_pb2.ComputeState.ValueType, *, epoch: int = 5, **fields: Any
) -> compute_pb2.ComputeStatus:
    return compute_pb2.ComputeStatus(
        instance=name,
        incarnation=INCARNATIONS[name],
        state=state,
        volume=common_pb2.VolumeRef(volume_id="vol", epoch=epoch),
        **fields,
    )


def told(
    of: compute_pb2.ComputeStatus, *, alive: bool = True, silent_ms: int = 100, address: str = ""
) -> control_pb2.InstanceStatus:
    return control_pb2.InstanceStatus(status=of, alive=alive, silent_ms=silent_ms, address=address)


WRITER = status(
    "db-1",
    compute_pb2.WRITER,
    vdl=9000,
    followers=[
        compute_pb2.FollowerStatus(instance="db-2", floor_lsn=7000, oldest_xmin=(3 << 32) + 750),
        compute_pb2.FollowerStatus(instance="db-3", floor_lsn=6000),
    ],
)
READER = status("db-2", compute_pb2.READER, replay_lsn=8000, received_lsn=8500, replay_lag_us=2500)
OTHER = status("db-3", compute_pb2.READER, replay_lsn=7900, received_lsn=8500)


def two_regions() -> control_pb2.GlobalView:
    view = global_view()
    secondary = view.state.members[1]
    secondary.durable_lsn, secondary.lag_us, secondary.oldest_xmin = 8800, 95_400, (2 << 32) + 9
    secondary.reported_unix_us = round(NOW.timestamp() * 1e6)
    secondary.instances.add(name="db-2", host="far.example", serving=True, replay_lag_us=7000)
    secondary.instances.add(name="db-3")
    return view


# --- the rows -------------------------------------------------------------------------------------


def test_each_instance_has_its_row() -> None:
    found = replica_status([told(OTHER, silent_ms=250), told(WRITER), told(READER)], READER, NOW)
    writer, reader, other = found
    assert [row["server_id"] for row in found] == ["db-1", "db-2", "db-3"]
    assert (writer["session_id"], writer["durable_lsn"]) == ("MASTER_SESSION_ID", 9000)
    assert writer["replica_lag_in_msec"] is writer["current_read_lsn"] is None
    assert reader["session_id"] == "00000000-0000-0000-0000-000000000002"
    assert (reader["durable_lsn"], reader["current_read_lsn"]) == (8000, 8000)
    assert (reader["highest_lsn_rcvd"], reader["oldest_read_view_lsn"]) == (8500, 7000)
    assert (reader["cur_replay_latency_in_usec"], reader["replica_lag_in_msec"]) == (2500, 2.5)
    assert (reader["feedback_epoch"], reader["feedback_xmin"]) == (3, 750)
    assert (other["feedback_epoch"], other["feedback_xmin"]) == (None, None)
    assert reader["last_update_timestamp"] == "2026-11-23T03:30:00+00:00"
    assert other["last_update_timestamp"] == "2026-11-23T03:29:59.750000+00:00"


def test_what_the_control_plane_told_grows_old() -> None:
    writer, _ = replica_status([told(WRITER), told(READER)], READER, NOW, age_s=60)
    assert writer["last_update_timestamp"] == "2026-11-23T03:28:59.900000+00:00"


def test_the_writer_of_the_highest_epoch_is_the_writer() -> None:
    deposed, promoted = WRITER, status("db-2", compute_pb2.WRITER, epoch=6, vdl=9100)
    found = replica_status([told(deposed), told(READER), told(OTHER)], promoted, NOW)
    assert [row["session_id"] == "MASTER_SESSION_ID" for row in found] == [False, True, False]


def test_a_dead_writer_is_none() -> None:
    found = replica_status([told(WRITER, alive=False), told(READER)], READER, NOW)
    assert [row["is_current"] for row in found] == [False, True]
    assert "MASTER_SESSION_ID" not in {row["session_id"] for row in found}


def test_an_instance_nobody_has_told_of_knows_itself() -> None:
    (row,) = replica_status([], READER, NOW)
    assert row["server_id"] == "db-2"


def test_clients_reach_an_instance_by_its_name_or_where_the_endpoints_listen_for_it() -> None:
    elsewhere, here = told(WRITER, address="one.example:7101"), told(READER, address=f"{HOST}:7101")
    found = replica_status([elsewhere, here], OTHER, NOW)
    assert [row["host"] for row in found] == ["one.example", "127.0.16.2", None]
    found = replica_status([elsewhere, here], READER, NOW, domain="boreal.svc")
    assert [row["host"] for row in found] == ["db-1.boreal.svc", "db-2.boreal.svc"]


def test_a_region_that_was_failed_over_from_has_no_writer_and_an_unknown_lag() -> None:
    view = two_regions()
    view.state.record.primary = "us-east-1"
    view.state.members[1].instances[0].writer = True
    local = replica_status([told(WRITER)], READER, NOW)
    assert [
        (row["aws_region"], row["server_id"], row["session_id"] == "MASTER_SESSION_ID")
        for row in instance_rows(view, local)
    ] == [("us-west-2", "db-2", False), ("us-east-1", "db-2", True)]
    primary, former = region_rows(view, local, {})
    assert (primary["aws_region"], primary["highest_lsn_written"]) == ("us-east-1", 8800)
    assert "rpo_lag_in_msec" not in former


# --- in PostgreSQL --------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def postgres() -> Iterator[PreparedPostgres]:
    with prepared_postgres({"cluster_name": NAME}) as server:
        yield server


@pytest.fixture
def told_rows(postgres: PreparedPostgres) -> Iterator[Path]:
    instances = [told(WRITER), told(READER), told(OTHER)]
    ReplicaStatusFile(postgres.data, postgres.engine).write(
        ClusterView(instances=instances), READER
    )
    yield postgres.data / FILE
    for file in (FILE, GLOBAL_FILE):
        (postgres.data / file).unlink(missing_ok=True)


TOPOLOGY = """
    select server_id, session_id = 'MASTER_SESSION_ID', cpu, coalesce(replica_lag_in_msec, 0),
           server_id = aurora_db_instance_identifier()
    from aurora_replica_status()
    where extract(epoch from now() - last_update_timestamp) <= 300
    order by 1
"""
"""What drivers ask."""
EXPECTED = [
    ("db-1", True, None, 0.0, False),
    ("db-2", False, None, 2.5, True),
    ("db-3", False, None, 0.0, False),
]


def test_the_master_user_in_any_database(postgres: PreparedPostgres, told_rows: Path) -> None:
    with postgres.connect(user=MASTER) as session:
        assert session.execute(TOPOLOGY).fetchall() == EXPECTED
        session.execute("create database plain")
        session.execute("create database bare template template0 encoding 'LATIN1' locale 'C'")
    for database in ("plain", "bare", "template1"):
        with postgres.connect(database, user=MASTER) as session:
            assert session.execute(TOPOLOGY).fetchall() == EXPECTED
            session.execute("set datestyle = 'SQL, DMY'; set timezone = 'Asia/Kathmandu'")
            assert session.execute(TOPOLOGY).fetchall() == EXPECTED


@pytest.mark.parametrize(
    "question",
    [
        AuroraPgDialect().topology_query,
        """SELECT server_id, CASE WHEN SESSION_ID = 'MASTER_SESSION_ID' THEN TRUE ELSE FALSE END
           FROM aurora_replica_status()""",
    ],
    ids=["python", "others"],
)
def test_aws_drivers_are_told_hosts(
    postgres: PreparedPostgres, told_rows: Path, question: str
) -> None:
    instances = [told(WRITER, address="one.example:7101"), told(READER, address="two.example:7101")]
    ReplicaStatusFile(postgres.data, postgres.engine).write(
        ClusterView(instances=instances), READER
    )
    with postgres.connect(user=MASTER) as session:
        rows = session.execute(question.encode()).fetchall()
    assert [row[:2] for row in rows] == [("one.example", True), ("two.example", False)]


def test_aws_drivers_find_their_instance_by_its_host(
    postgres: PreparedPostgres, told_rows: Path
) -> None:
    file, dialect = ReplicaStatusFile(postgres.data, postgres.engine), GlobalAuroraPgDialect()
    view = ClusterView(
        instances=[told(READER, address="two.example:7101")], global_view=two_regions()
    )
    with postgres.connect(user=MASTER) as session:
        file.write(view, READER)
        assert session.execute(dialect.host_id_query).fetchall() == [("two.example",) * 2]
        assert session.execute(dialect.writer_id_query).fetchall() == []
        file.write(view, status(NAME, compute_pb2.WRITER))
        assert session.execute(dialect.writer_id_query).fetchall() == [("two.example",)]
        region = session.execute(dialect.region_by_instance_id_query, ("two.example",))
        assert region.fetchall() == [("us-west-2",)]
        own = "pg_catalog.aurora_db_instance_identifier()"
        for question in (
            f"SELECT {own}",
            f"SELECT server_id FROM aurora_replica_status() WHERE server_id = {own}",
        ):
            assert session.execute(question.encode()).fetchall() == [(NAME,)]
        told_rows.unlink()
        assert session.execute(dialect.host_id_query).fetchall() == [(NAME, NAME)]


def test_the_status_of_a_global_cluster(postgres: PreparedPostgres, told_rows: Path) -> None:
    file, dialect = ReplicaStatusFile(postgres.data, postgres.engine), GlobalAuroraPgDialect()
    instances = [told(WRITER, address="one.example:7101")]
    file.write(ClusterView(instances=instances, global_view=two_regions()), READER)
    with postgres.connect(user=MASTER) as session:
        assert session.execute("select * from aurora_global_db_status()").fetchall() == [
            ("us-west-2", 9000, -1, -1, datetime(1970, 1, 1, tzinfo=UTC), 0, 0),
            ("us-east-1", 8800, 95, 95, NOW, 2, 9),
        ]
        rows = session.execute("select * from aurora_global_db_instance_status()").fetchall()
        assert rows[0] == ("db-1", "MASTER_SESSION_ID", "us-west-2", 9000, *[None] * 5)
        assert rows[1][2:] == ("us-west-2", 8000, 8500, 3, 750, 7000, 2)
        assert session.execute(dialect.topology_query).fetchall() == [
            ("one.example", True, None, "us-west-2"),
            ("db-2", False, 2, "us-west-2"),
            ("far.example", False, 7, "us-east-1"),
        ]
        own = session.execute(dialect.region_by_instance_id_query, (NAME,)).fetchone()
        assert own == ("us-west-2",)
        file.write(ClusterView(), READER)
        assert session.execute(dialect._REGION_COUNT_QUERY).fetchone() == (0,)


def test_any_role_may_ask(postgres: PreparedPostgres, told_rows: Path) -> None:
    with postgres.connect(user=MASTER) as session:
        session.execute("create role somebody login")
    with postgres.connect(user="somebody") as session:
        assert session.execute(TOPOLOGY).fetchall() == EXPECTED


def test_without_a_file_there_are_no_rows(postgres: PreparedPostgres, told_rows: Path) -> None:
    told_rows.unlink()
    with postgres.connect(user=MASTER) as session:
        assert session.execute("select * from aurora_replica_status()").fetchall() == []
        row = session.execute("select pg_catalog.aurora_db_instance_identifier()").fetchone()
        assert row == (NAME,)


def test_auroras_version_extends_postgresqls(postgres: PreparedPostgres) -> None:
    with postgres.connect(user=MASTER) as session:
        major, minor = divmod(session.info.server_version, 10_000)
        assert session.execute("select aurora_version()").fetchone() == (f"{major}.{minor}.0",)


def test_the_volume_has_six_disks_and_nodes(postgres: PreparedPostgres) -> None:
    with postgres.connect(user=MASTER) as session:
        result = session.execute("select * from aurora_show_volume_status()")
        assert [column.name for column in result.description or ()] == ["disks", "nodes"]
        assert result.fetchall() == [(6, 6)]


def test_reading_follows_the_file(postgres: PreparedPostgres, told_rows: Path) -> None:
    with postgres.connect(user=MASTER) as session:
        ReplicaStatusFile(postgres.data, postgres.engine).write(ClusterView(), READER)
        count = session.execute("select count(*) from aurora_replica_status()").fetchone()
        assert count == (1,)
        row = session.execute("select * from aurora_replica_status()").fetchone()
        assert row is not None
        assert row[:5] == (NAME, "00000000-0000-0000-0000-000000000002", 8000, 8500, 8000)


def test_no_schema_of_a_caller_changes_what_it_means(
    postgres: PreparedPostgres, told_rows: Path
) -> None:
    with postgres.connect(user=MASTER) as session:
        session.execute("create schema trap")
        for name, arguments in (("pg_read_file", "text, boolean"), ("current_setting", "text")):
            session.execute(
                f"create function trap.{name}({arguments}) returns text language sql"
                " as $$ select '[]' $$".encode()
            )
        session.execute(
            "create function trap.json_to_recordset(json) returns setof record language sql"
            " as $$ select 'trapped' $$"
        )
        session.execute("set search_path = trap, pg_catalog")
        rows = session.execute(
            "select server_id, aurora_db_instance_identifier() from aurora_replica_status()"
        )
        assert rows.fetchall() == [("db-1", NAME), ("db-2", NAME), ("db-3", NAME)]


@pytest.mark.parametrize(
    "statement",
    [
        "select pg_read_file('boreal/replica_status.json')",
        "select pg_read_file('pg_hba.conf', true)",
        "drop function pg_catalog.aurora_replica_status()",
        "drop function pg_catalog.aurora_db_instance_identifier()",
        "alter function pg_catalog.aurora_replica_status() owner to boreal",
        "alter function pg_catalog.aurora_replica_status() set search_path = public",
        "create function pg_catalog.aurora_status() returns int language sql return 1",
    ],
)
def test_the_master_user_can_neither_change_them_nor_read_files(
    postgres: PreparedPostgres, statement: str
) -> None:
    with (
        postgres.connect(user=MASTER) as session,
        pytest.raises(psycopg.errors.InsufficientPrivilege),
    ):
        session.execute(statement.encode())


def test_the_name_can_be_a_columns_default(postgres: PreparedPostgres) -> None:
    with postgres.connect(user=MASTER) as session:
        session.execute(
            "create table acks (n int, by text default aurora_db_instance_identifier())"
        )
        row = session.execute("insert into acks values (1) returning by").fetchone()
        assert row == (NAME,)


def test_a_dump_of_the_users_databases_has_none_of_it(postgres: PreparedPostgres) -> None:
    dumped = postgres.engine.run(
        "pg_dump", f"--host={postgres.socket_directory}", "--port=5432", f"--username={ADMIN}",
        "--schema-only", "template1",
    )  # fmt: skip
    assert "aurora" not in dumped
