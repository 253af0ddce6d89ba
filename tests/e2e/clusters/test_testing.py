"""Goal: `boreal.testing` gives a user's tests a cluster without the CLI, and without pytest."""

import os
import subprocess
import sys
from pathlib import Path

import psutil
import psycopg
import pytest

from boreal.local.cluster import load
from boreal.local.processes import LocalProcesses
from boreal.testing import Cluster
from tests.support.waiting import TIMEOUT_S

PROGRAM = """
import sys
sys.modules["pytest"] = None  # as if it were not installed
import boto3, psutil, psycopg
from boreal.testing import Cluster

def query(dsn, statement):
    with psycopg.connect(dsn, autocommit=True) as connection:
        return connection.execute(statement).fetchone()[0]

with Cluster(readers=1, settings={"work_mem": "7MB"}) as cluster:
    directory = cluster.data_dir
    with psycopg.connect(cluster.dsn) as connection:
        connection.execute("create table t as select 42 n")
    assert (cluster.writer(), cluster.fail_over(), cluster.writer()) == ("db-1", "db-2", "db-2")
    assert query(cluster.dsn, "show work_mem") == "7MB"
    cluster.kill("sn-1")
    cluster.restart("sn-1")
    with cluster.clone() as dsn:
        assert query(dsn, "select n from t") == 42
    answer = boto3.client("rds-data", **cluster.aws.client_options).execute_statement(
        resourceArn=cluster.aws.cluster_arn, secretArn=cluster.aws.secret_arn, sql="table t"
    )
    assert answer["records"] == [[{"longValue": 42}]]
    assert query(cluster.dsn, "table t") == 42
assert not directory.exists()
assert not [p for p in psutil.process_iter(["cmdline"]) if str(directory) in str(p.info["cmdline"])]
"""


@pytest.mark.long
def test_a_throwaway_cluster_fails_over_is_cloned_and_leaves_nothing():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=2 * TIMEOUT_S)


def storage_nodes(fleet):
    """For each node: whether it skips syncs, and whether it has a file open with O_DSYNC, as the
    page index is.
    """
    for name in load(fleet).fleet.storage_names:
        node = psutil.Process(LocalProcesses(fleet).status(name).pid)
        files = [file for each in (node, *node.children()) for file in each.open_files()]
        skips = "boreal_skip_syncs" in Path(f"/proc/{node.pid}/maps").read_text()
        yield skips, any(file.flags & os.O_DSYNC for file in files)


def test_a_lasting_fleet_syncs_and_has_pages_on_every_node(cluster):
    assert list(storage_nodes(cluster.directory)) == [(False, True)] * 6


def test_a_throwaway_fleet_skips_its_syncs_and_loses_nothing_to_kills():
    with Cluster() as cluster:
        assert load(cluster.data_dir).fleet.page_copies == 3
        with psycopg.connect(cluster.dsn, autocommit=True) as connection:
            connection.execute("create table t (n int)")
            cluster.kill("sn-1")
            cluster.kill("sn-3")  # one node with pages is left
            for number in range(200):
                connection.execute("insert into t values (%s)", [number])
            cluster.kill_region()
        cluster.start_region()
        with psycopg.connect(cluster.dsn) as connection:
            assert connection.execute("select count(*) from t").fetchone() == (200,)
        assert list(storage_nodes(cluster.data_dir)) == [(True, False)] * 6
