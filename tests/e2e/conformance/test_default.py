"""Goal: with no option a cluster is like Aurora, and Boreal's own verbs still work on it.

Method: a fleet of its own, whose default the last test changes.
"""

import json

import psycopg
import pytest

from boreal.local.cluster import directory_of
from tests.e2e.conformance.clusters import Clusters
from tests.e2e.local import LocalCluster, local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.zero_etl.command import rows, run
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
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="--no-like-aurora"):
        own_fleet.query(REFUSED)
    with pytest.raises(psycopg.Error, match=r"set the parameter rds\.logical_replication"):
        own_fleet.query("select pg_current_wal_lsn()")


def test_only_a_cluster_of_the_aws_api_must_enable_the_data_api(own_fleet):
    rds = Clusters(own_fleet).rds
    login = {"MasterUsername": "owner", "MasterUserPassword": "a-long-password"}
    rds.create_db_cluster(DBClusterIdentifier="app", Engine="aurora-postgresql", **login)
    listed = rds.describe_db_clusters()["DBClusters"]
    enabled = {each["DBClusterIdentifier"]: each["HttpEndpointEnabled"] for each in listed}
    assert enabled == {"main": True, "app": False}
    assert all(each["like_aurora"] for each in json.loads(own_fleet.boreal("clusters", "--json")))


@pytest.mark.expects("restart", "failover")
def test_a_deployment_gets_its_parameter_and_restarts_only_if_the_user_agrees(own_fleet):
    with own_fleet.connect() as session:
        assert "--yes" in run(own_fleet, "blue-green create", stdin="n\n", exit_code=2).stderr
        assert session.execute("show wal_level").fetchone() == ("replica",)
    assert "logical_replication" not in own_fleet.boreal("settings")
    run(own_fleet, "blue-green create", stdin="y\n")
    assert own_fleet.query("show wal_level", own_fleet.reader_dsn) == [("logical",)]
    run(own_fleet, "blue-green delete", "--with-green")


@pytest.mark.expects("restart")
def test_an_integration_of_mysql_gets_its_parameters(own_fleet):
    shop = created(own_fleet, "shop", "--engine=mysql", kind=MysqlCluster)
    shop.query("create table t (id int primary key) select 7 id")
    run(own_fleet, "integration create", "--cluster=shop", "--yes")
    until(lambda: rows(own_fleet, "select id from shop.boreal.t") == [[7]], "the row's copy")


def test_the_opt_out_is_the_default_of_later_clusters(own_fleet):
    assert "keeps its mode" in own_fleet.boreal("up", "--no-like-aurora")
    created(own_fleet, "lenient").query(REFUSED)
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        own_fleet.query(REFUSED)
