"""Goal: PostgreSQL 16 and 18 hold their data on a volume as 17 does, beside 17 in one fleet.

Method: one story for each major, through what differs between them: the WAL's format, the reads,
the control file, replication slots and the extension.
"""

import psycopg
import pytest

from boreal.engines.majors import MAJORS
from boreal.local.cluster import directory_of
from boreal.model import like_aurora
from tests.e2e.clones import created
from tests.e2e.local import LocalCluster, local_cluster
from tests.e2e.postgres.dynamic_settings import turned_off
from tests.support.waiting import until

_ROWS = 20_000
_SUM = "select count(*), sum(n) from t"
_DECODING = "--setting=rds.logical_replication=1"
_SCHEMA = (
    "create extension vector",
    f"insert into t select i, 1, repeat('x', 100) from generate_series(1, {_ROWS}) i",
    "create table v as select '[1,2]'::vector(2) as point",
    "create index on v using hnsw (point vector_l2_ops)",
    "select pg_create_logical_replication_slot('kept', 'test_decoding')",
    "vacuum freeze t",
    "update t set n = 2 where id % 10 = 0",  # clears visibility bits
    "delete from t where id % 10 = 1",
    "vacuum t",  # prunes
    "update t set n = 2 where id % 10 = 2",
)
_EXPECTED = [(_ROWS * 9 // 10, _ROWS * 11 // 10)]


@pytest.fixture(scope="module")
def fleet():
    options = ("--engine-version=18", "--readers=1", "--setting=shared_buffers=32MB", _DECODING)
    with local_cluster(*options) as cluster:
        yield cluster


def in_fleet(fleet, name):
    return LocalCluster(directory_of(fleet.directory, name))


def major_of(cluster):
    return int(cluster.query("show server_version_num")[0][0]) // 10_000


@pytest.mark.expects("restart", "failover")
@pytest.mark.parametrize("major", [18, pytest.param(16, marks=pytest.mark.long)])
def test_data_survives_cold_reads_a_failover_and_a_clone(fleet, major):
    cluster = fleet
    if major == 16:
        fleet.boreal("create", "sixteen", "--engine-version=16.5", _DECODING)
        cluster = in_fleet(fleet, "sixteen")
        cluster.boreal("add-reader")
        with turned_off(cluster, like_aurora.SETTING):
            for version in ("", "version '1.0'"):  # later majors lack this extension
                with pytest.raises(psycopg.errors.InsufficientPrivilege):
                    cluster.query(f"create extension adminpack {version}")
    assert major_of(cluster) == major
    lz4_and_icu = "" if major == 16 else 'compression lz4 collate "de-x-icu"'
    cluster.query(f"create table t (id int primary key, n int, body text {lz4_and_icu})")
    for statement in _SCHEMA:
        cluster.query(statement)
    until(lambda: cluster.query(_SUM, cluster.reader_dsn) == _EXPECTED, "the reader")
    with cluster.connect(cluster.reader_dsn) as session:
        if major > 16:
            session.execute("set io_combine_limit = 16")
            assert session.execute("show io_combine_limit").fetchone() == ("8kB",)
        skipped = session.execute("show boreal.skipped_records").fetchone()[0]
        assert int(skipped) > _ROWS
    assert "0  pages differ" in cluster.boreal("verify")

    cluster.boreal("failover")
    assert cluster.query(_SUM) == _EXPECTED
    changes = "select count(*) from pg_logical_slot_peek_changes('kept', null, 10)"
    assert cluster.query(changes)[0][0] >= 10
    fleet.boreal("clone", f"copy-{major}", f"--from={cluster.config.name or 'main'}")
    clone = in_fleet(fleet, f"copy-{major}")
    assert (major_of(clone), clone.query(_SUM)) == (major, _EXPECTED)
    assert clone.query("select count(*) from t where id > 0") == [_EXPECTED[0][:1]]
    assert clone.query("select point <-> '[1,3]' from v order by 1") == [(1.0,)]
    assert "COPY public.v" in clone.boreal("pg_dump", "--", "--table=v")
    fleet.boreal("drop", f"copy-{major}", "--yes")


def test_what_would_bypass_the_volume_or_change_the_major_is_refused(fleet):
    assert "cannot be changed" in fleet.boreal("settings", "io_method=io_uring", check=False)
    assert "earlier major version" in fleet.boreal("upgrade", "--to=17.10", check=False)
    assert "runs PostgreSQL 18" in fleet.boreal("up", "--engine-version=17", check=False)
    assert "16, 17 and 18" in fleet.boreal("create", "old", "--engine-version=15", check=False)
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        fleet.query("set extension_control_path = '/tmp'")


def test_a_new_cluster_runs_17_with_icu_and_pgvector_whatever_the_first_one_runs(fleet):
    with created(fleet, "new") as new:
        assert major_of(new) == 17
        new.query("create collation natural_order (provider = icu, locale = 'en-u-kn')")
        assert new.query("select 'a9' < 'a10' collate natural_order") == [(True,)]
        new.query("create extension vector")
        assert new.query("select '[1,2]'::vector <-> '[1,4]'") == [(2.0,)]


def test_a_failing_login_trigger_locks_out_neither_boreal_nor_the_master_user(fleet):
    fleet.query(
        "create function deny() returns event_trigger language plpgsql as "
        "$$ begin raise 'no logins'; end $$"
    )
    fleet.query("create event trigger deny on login execute function deny()")
    with pytest.raises(psycopg.OperationalError, match="no logins"):
        fleet.connect()
    fleet.take_bundle()  # the agent logs in
    with fleet.connect(options="-c event_triggers=off") as session:
        session.execute("drop event trigger deny")
    assert fleet.query("select pg_has_role('pg_maintain', 'usage')") == [(True,)]


@pytest.mark.long  # it downloads GDAL
@pytest.mark.expects("restart", "failover")
def test_one_command_adds_postgis(fleet):
    fleet.boreal("upgrade", f"--to={MAJORS[18].bundled}+postgis", timeout_s=900)
    fleet.query("create schema gis; create extension postgis schema gis")
    assert fleet.query("select gis.st_srid(gis.st_transform(gis.st_point(7, 51, 4326), 3857))") == [
        (3857,)
    ]


def test_a_transaction_timeout_ends_no_session_of_boreal(fleet):
    with fleet.connect() as session:
        session.execute("alter database postgres set transaction_timeout = '1ms'")
        try:
            assert fleet.take_bundle()
        finally:
            session.execute("alter database postgres reset transaction_timeout")


def test_the_warehouse_leaves_out_a_virtual_column_instead_of_showing_nulls(fleet):
    def copied():
        return fleet.boreal("warehouse sql", "--csv", "select * from twice order by 1", check=False)

    fleet.query("drop table if exists t, v")
    fleet.query(
        "create table twice (id int primary key, b int generated always as (id * 2), c int)"
    )
    fleet.query("insert into twice (id, c) values (1, 5)")
    fleet.boreal("integration create", "--yes")
    fleet.query("insert into twice (id, c) values (2, 6)")
    until(lambda: "\n2," in copied(), "the second row")
    assert copied() == "id,c\n1,5\n2,6\n"
    fleet.boreal("integration drop", "--yes")
