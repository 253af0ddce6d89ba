"""Goal: in containers a MySQL cluster takes SQL, fails over, and shares its fleet with PostgreSQL.

Method: `make compose-up ENGINE=mysql RUNTIME=docker`; the fault is `docker kill`.
"""

from __future__ import annotations

import re
from functools import partial
from urllib.parse import urlsplit

import pytest

from boreal.engines.mysql.installation import client_program
from tests.deploy.composed import composed_cluster
from tests.deploy.manifests import DEPLOY
from tests.deploy.manual import example, run_commands
from tests.deploy.monitored import check_monitoring
from tests.e2e.mysql.cluster import query
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900, func_only=True)]


@pytest.fixture(scope="module")
def cluster(image):
    with composed_cluster(image, "ENGINE=mysql", "RUNTIME=docker") as running:
        yield running


def dsn_of(cluster, name):
    """A MySQL cluster's writer endpoint, as the AWS API reports it."""
    rds = cluster.account().client("rds")
    (found,) = rds.describe_db_clusters(DBClusterIdentifier=name)["DBClusters"]
    assert found["Engine"] == "aurora-mysql"
    return cluster.dsn_at(found["Port"], "mysql")


def test_the_manuals_client_connects(cluster):
    _up, connect = example("make compose-up ENGINE=mysql")
    path = f'PATH="{client_program("mysql").parent}:$PATH"'
    port = {"54320": str(urlsplit(cluster.dsn).port)}
    assert "42" in run_commands(cluster, [path, f"echo 'select 6 * 7' | {connect}"], port)
    assert "42" in run_commands(cluster, [f"{DEPLOY}/exec.sh mysql --execute 'select 6 * 7'"])


def test_the_writer_is_killed(cluster):
    dsn = dsn_of(cluster, "main")
    query(dsn, "create table items (id int primary key)")
    query(dsn, "insert into items values (1)")
    former = cluster.writer()
    cluster.kill(former)
    until(lambda: cluster.writer() != former, "the failover")
    query(dsn, "insert into items values (2)")
    reader = dsn.replace("127.0.0.1", "127.0.16.128")
    question = "select count(*), @@innodb_read_only from items"
    until(
        lambda: query(reader, question, across_restarts=True) == [(2, 1)],
        "a reader to have both rows",
    )
    cluster.start(former)


def test_it_is_monitored(cluster):
    check_monitoring(
        cluster.account(), "mysql", cluster.boreal, partial(query, dsn_of(cluster, "main"))
    )


def test_the_runtime_starts_clusters_of_both_engines(cluster):
    query(dsn_of(cluster, "main"), "create table cloned as select 7 as n")
    assert "mysql://" in cluster.boreal("clone", "dev")
    assert query(dsn_of(cluster, "dev"), "select n from cloned") == [(7,)]
    cluster.boreal("drop", "dev", "--yes")
    port = int(re.findall(r":(\d+)/postgres", cluster.boreal("create", "other"))[0])
    assert cluster.query("select pg_is_in_recovery()", cluster.dsn_at(port)) == [(False,)]
    cluster.boreal("drop", "other", "--yes")


def test_compose_up_keeps_the_engine(cluster):
    before = cluster.inspect("db-1")["Id"]
    with pytest.raises(AssertionError, match="has the engine mysql, which cannot be changed"):
        cluster.up("ENGINE=postgres", "RUNTIME=docker")
    assert dsn_of(cluster, "main") in cluster.up("RUNTIME=docker")
    assert cluster.inspect("db-1")["Id"] == before
