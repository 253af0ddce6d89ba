"""Goal: the clusters of release 1.2 keep their settings' values, their slots and their backups,
whether or not they were like Aurora.

Method: that release stores a PostgreSQL cluster of each kind and a lenient one of MySQL. What the
servers report is compared before and after the upgrade, and in copies that this checkout makes.
"""

import shutil
from dataclasses import dataclass

import psycopg
import pymysql
import pytest

from boreal.engines.differences import mysql_defaults
from boreal.local.cluster import directory_of
from tests.e2e import rds as calls
from tests.e2e.clones import clone, created
from tests.e2e.local import LocalCluster, fleet_directory
from tests.e2e.mysql.cluster import MysqlCluster
from tests.released.test_upgrade import ReleasedCluster, install_release, pytestmark  # noqa: F401
from tests.support.aws_account import Account
from tests.support.incidents import expect

SETTINGS = """select name, setting from pg_settings where name !~ '^(ssl|unix_socket|primary_conn)'
    and name not in ('port', 'cluster_name', 'shared_preload_libraries', 'recovery_end_command')
    and name !~ '(file|directory)$|^boreal\\.(?!like_aurora)'"""
NOT_KEPT = {
    *("max_connections", "rds.extensions", "rds.accepted_password_auth_method"),
    *("shared_memory_size", "shared_memory_size_in_huge_pages"),
    *("log_line_prefix", "log_filename", "log_rotation_age", "log_rotation_size"),
}
"""The settings that every cluster now has as a new one does. The changelog lists them."""
VARIABLES = "select " + ", ".join(f"@@{each.name}" for each in mysql_defaults.DEFAULTS)
CHANGES = "select data from pg_logical_slot_peek_changes('kept', null, null) where data ~ '^table'"
REFUSED = "begin; create role streamer replication; rollback"


def others(main):
    return (
        LocalCluster(directory_of(main.directory, "strict")),
        MysqlCluster(directory_of(main.directory, "shop")),
    )


def answers(postgres):
    settings = dict(postgres.query(SETTINGS))
    databases = postgres.query("select datname, datcollate from pg_database order by 1")
    return {name: settings[name] for name in settings.keys() - NOT_KEPT}, databases


def assert_same(postgres, before):
    settings, databases = answers(postgres)
    assert {name: settings[name] for name in before[0]} == before[0]
    assert databases == before[1]


@dataclass(frozen=True)
class Upgraded:
    main: LocalCluster
    archive: str
    """The URL of a copy of the archive, to which only the release has written."""
    before: dict


@pytest.fixture(scope="module")
def upgraded(tmp_path_factory):
    scratch = tmp_path_factory.mktemp("release")
    program = install_release(scratch, "847477ee")
    with fleet_directory() as directory:
        old = ReleasedCluster(directory, program)
        expect("traceback", matching="_schedule_rpc_coro")  # the release may print it as it stops
        archive = (f"--archive={(scratch / 'archive').as_uri()}", "--archive-timeout=1s")
        old.up("--readers=0", *archive, "--setting=autovacuum_naptime=7")
        logical = "--setting=rds.logical_replication=1"
        old.boreal("create", "strict", "--pause-after=never", "--like-aurora", logical)
        old.boreal("create", "shop", "--pause-after=never", "--engine=mysql")
        strict, shop = others(old)
        for each in (old, strict):
            each.query("select pg_create_logical_replication_slot('kept', 'test_decoding')")
            each.query("create table t as select 7 as n")
        old.query("begin; insert into t values (8); prepare transaction 'open'")
        before = {"main": answers(old), "strict": answers(strict), "shop": shop.query(VARIABLES)}
        old.boreal("snapshot", "early")
        old.boreal("down")
        copy = shutil.copytree(scratch / "archive", scratch / "copy")
        main = LocalCluster(directory)
        main.boreal("up")
        yield Upgraded(main, copy.as_uri(), before)


def test_a_lenient_cluster_has_its_settings_and_refuses_nothing(upgraded):
    main = upgraded.main
    assert_same(main, upgraded.before["main"])
    main.query(REFUSED)
    assert main.query("select gid from pg_prepared_xacts") == [("open",)]


def test_a_cluster_that_was_like_aurora_is_unchanged(upgraded):
    strict, _ = others(upgraded.main)
    assert_same(strict, upgraded.before["strict"])
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        strict.query(REFUSED)


def test_both_have_their_slots(upgraded):
    for each in (upgraded.main, others(upgraded.main)[0]):
        assert each.query(CHANGES) == [("table public.t: INSERT: n[integer]:7",)]


def test_mysql_has_its_binlog_and_still_refuses_a_value_that_is_too_long(upgraded):
    _, shop = others(upgraded.main)
    assert shop.query(VARIABLES) == upgraded.before["shop"]
    assert shop.query("show binary logs")
    with pytest.raises(pymysql.DataError):
        shop.run("create table t (c char(1) primary key)", "insert into t values ('long')")


def test_a_clone_has_the_same_settings(upgraded):
    with clone(upgraded.main, "a") as copy:
        assert_same(copy, upgraded.before["main"])


@pytest.mark.parametrize("source", ["main", "strict"])
def test_a_restore_from_the_releases_archive_has_the_same_settings(upgraded, source):
    options = (f"--archive={upgraded.archive}", f"--from={source}")
    with created(upgraded.main, f"of-{source}", *options, verb="restore") as restored:
        assert_same(restored, upgraded.before[source])


def test_another_clusters_group_does_not_undo_the_migration_in_a_restore(upgraded):
    rds = Account(upgraded.main.boreal("aws-env")).client("rds")
    group = {"DBClusterParameterGroupName": "other"}
    rds.create_db_cluster_parameter_group(
        **group, DBParameterGroupFamily="aurora-postgresql16", Description="unused"
    )
    logical = {"ParameterName": "rds.logical_replication", "ParameterValue": "1"}
    rds.modify_db_cluster_parameter_group(
        **group, Parameters=[logical | {"ApplyMethod": "pending-reboot"}]
    )
    restored = {"DBClusterIdentifier": "restored", "Engine": "aurora-postgresql"}
    rds.restore_db_cluster_from_snapshot(**restored, SnapshotIdentifier="early")
    calls.available(rds, "restored")
    assert "rds.logical_replication" in upgraded.main.boreal("settings", "--cluster=restored")
