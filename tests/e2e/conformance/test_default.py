"""Goal: with no option a cluster is like Aurora, and Boreal's own verbs still work on it.

Method: a fleet of its own, whose default the last test changes.
"""

import json
import re
import shlex

import psycopg
import pymysql
import pytest

from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.cluster import directory_of
from boreal.testing.requirements import Requirements
from tests.e2e.conformance.clusters import Clusters
from tests.e2e.local import LocalCluster, local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.zero_etl.command import rows, run
from tests.support.command import run_boreal
from tests.support.waiting import until

REFUSED = "create role streamer replication"


@pytest.fixture(scope="module")
def own_fleet():
    with local_cluster("--readers=1", "--postgres=bundled") as running:
        yield running


def created(fleet, name, *options, kind=LocalCluster):
    fleet.boreal("create", name, "--pause-after=never", *options)
    return kind(directory_of(fleet.directory, name))


def test_a_refusal_names_the_parameter_or_else_the_opt_out(own_fleet):
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match=r"boreal\.like_aurora=0"):
        own_fleet.query(REFUSED)
    with pytest.raises(psycopg.Error, match=r"set the parameter rds\.logical_replication"):
        own_fleet.query("select pg_current_wal_lsn()")


def test_the_advice_of_another_cluster_changes_that_cluster_alone(own_fleet):
    shop = created(own_fleet, "advised")
    with pytest.raises(psycopg.errors.InsufficientPrivilege) as refused:
        shop.query(REFUSED)
    advised = re.search("`boreal (settings .*?)`", refused.value.diag.message_hint)[1]
    assert run_boreal(*shlex.split(advised)).returncode == 0
    shop.query(REFUSED)
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        own_fleet.query(REFUSED)
    selecting = f"--cluster advised --data-dir {own_fleet.directory}"
    said = own_fleet.boreal("failover", "--cluster=advised", check=False)
    assert f"`boreal add-reader {selecting}`" in said
    own_fleet.boreal("drop", "advised", "--yes")


def test_only_a_cluster_of_the_aws_api_must_enable_the_data_api(own_fleet):
    rds = Clusters(own_fleet).rds
    login = {"MasterUsername": "owner", "MasterUserPassword": "a-long-password"}
    rds.create_db_cluster(DBClusterIdentifier="app", Engine="aurora-postgresql", **login)
    listed = rds.describe_db_clusters()["DBClusters"]
    enabled = {each["DBClusterIdentifier"]: each["HttpEndpointEnabled"] for each in listed}
    assert enabled == {"main": True, "app": False}
    assert all(each["like_aurora"] for each in json.loads(own_fleet.boreal("clusters", "--json")))


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
def test_a_deployment_gets_its_parameter_and_restarts_only_if_the_user_agrees(own_fleet):
    with own_fleet.connect() as session:
        assert "--yes" in run(own_fleet, "blue-green create", stdin="n\n", exit_code=2).stderr
        assert session.execute("show wal_level").fetchone() == ("replica",)
    assert "logical_replication" not in own_fleet.boreal("settings")
    run(own_fleet, "blue-green create", stdin="y\n")
    assert own_fleet.query("show wal_level", own_fleet.reader_dsn) == [("logical",)]
    run(own_fleet, "blue-green delete", "--with-green")


@pytest.mark.expects("restart")
@pytest.mark.long
def test_an_integration_of_mysql_gets_its_parameters(own_fleet):
    shop = created(own_fleet, "shop", "--engine=mysql", kind=MysqlCluster)
    shop.query("create table t (id int primary key) select 7 id")
    run(own_fleet, "integration create", "--cluster=shop", "--yes")
    until(lambda: rows(own_fleet, "select id from shop.boreal.t") == [[7]], "the row's copy")


def is_refused(where, statement=f"begin; {REFUSED}; rollback"):
    try:
        where.query(statement)
    except psycopg.errors.InsufficientPrivilege, pymysql.OperationalError:
        return True
    return False


def test_the_opt_out_is_a_setting_that_changes_nothing_else(own_fleet):
    shown = "select name, setting from pg_settings where name <> 'boreal.like_aurora'"
    before = own_fleet.query(shown)
    own_fleet.boreal("settings", "boreal.like_aurora=0")
    until(lambda: not is_refused(own_fleet), "the opt-out")
    logged = "".join(own_fleet.boreal("logs", name) for name in ("db-1", "db-2"))
    assert "Aurora would refuse this (replication-role)" in logged
    assert own_fleet.query(shown) == before
    assert json.loads(own_fleet.boreal("status", "--json"))["like_aurora"] is False

    own_fleet.boreal("clone", "copy")
    own_fleet.boreal("settings", "--reset", "boreal.like_aurora")
    until(lambda: is_refused(own_fleet), "the refusal")
    assert not is_refused(LocalCluster(directory_of(own_fleet.directory, "copy")))
    own_fleet.boreal("drop", "copy", "--yes")


def test_mysql_has_the_same_setting_and_auroras_defaults_without_refusals(own_fleet):
    read_lock = "flush tables with read lock"
    lenient = created(own_fleet, "lax", "--engine=mysql", "--no-like-aurora", kind=MysqlCluster)
    assert not is_refused(lenient, read_lock)
    assert lenient.query("select @@sql_mode, @@log_bin") == [("", 0)]
    own_fleet.boreal("up", "--cluster=lax", "--like-aurora")
    until(lambda: is_refused(lenient, read_lock), "the refusal")
    own_fleet.boreal("drop", "lax", "--yes")


def test_the_opt_out_of_up_is_also_the_default_of_later_clusters(own_fleet):
    own_fleet.boreal("up", "--no-like-aurora")
    until(lambda: not is_refused(own_fleet), "the opt-out")
    lenient = created(own_fleet, "lenient")
    assert not is_refused(lenient)
    assert lenient.query("select current_setting('wal_level'), 'a' < 'B'") == [("replica", True)]
    strict = created(own_fleet, "strict", "--like-aurora")
    assert is_refused(strict)

    on, off = (cluster.load(each.directory) for each in (strict, lenient))
    for asked, fitting, other in ((True, on, off), (False, off, on)):
        required = Requirements(like_aurora=asked)
        assert [x for x in (on, off) if required.accepts_default_fleet(x)] == [fitting]
        required.check(fitting)
        with pytest.raises(BadUsage, match="like Aurora"):
            required.check(other)
