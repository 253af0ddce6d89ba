"""Goal: format 2 opens whole: encrypted clusters, a snapshot, a slot, and a cluster of the AWS API.

Method: tests/released/format-2.txt has the 117 answers that the release gave, each after the label
of its topic. Each test asks for one topic again. Those that write come last.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

import psycopg
import pytest

from boreal.local.cluster import directory_of
from tests.e2e.local import LocalCluster, fleet_directory
from tests.released.encrypted import unpack_encrypted
from tests.released.opening import RELEASED, answers, shop, with_ports
from tests.support import sql
from tests.support.aws_account import Account
from tests.support.leaks import readable_by_others
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until

CLUSTERS = ("main", "dev", "orphan")
EXPECTED = (RELEASED / "format-2.txt").read_text().splitlines()
AFTER_WRITES = ("written to and verified|", "after a failover|")


def expected(label: str) -> list[str]:
    """The answers of one topic, but for those that follow a write."""
    lines = [line.split(": ", 1)[1] for line in EXPECTED if line.startswith(f"{label}: ")]
    assert lines, label
    return [line for line in lines if not line.startswith(AFTER_WRITES)]


@dataclass(frozen=True)
class Fleet:
    main: LocalCluster
    before_backtrack: str

    def cluster(self, name: str) -> LocalCluster:
        if name == "main":
            return self.main
        return LocalCluster(directory_of(self.main.directory, name))

    def count_items(self, name: str) -> int:
        cluster = self.cluster(name)
        return cluster.query("select count(*) from item", shop(cluster))[0][0]


@pytest.fixture(scope="module")
def fleet() -> Iterator[Fleet]:
    with fleet_directory() as directory:
        main = LocalCluster(directory)
        seals = unpack_encrypted(RELEASED / "format-2.tar.zst", directory)
        directory.chmod(0o755)  # PostgreSQL's account must get in
        ports = iter(free_ports(200))
        for path in (*directory.rglob("cluster.json"), directory / "aws" / "service.json"):
            path.write_text(json.dumps(with_ports(json.loads(path.read_text()), ports)))
        main.boreal("up")
        yield Fleet(main, seals["left_at"])


def test_clusters_and_events_are_remembered(fleet: Fleet) -> None:
    listed = json.loads(fleet.main.boreal("clusters", "--json"))
    assert sorted(
        "{name}|snapshot={snapshot}|source={source}|{lsn}".format_map(each)
        for each in listed
        if each["name"] in {*CLUSTERS, "monday", "gone"}
    ) == expected("clusters")
    kinds = {event["kind"] for event in fleet.main.events()}
    moves = sorted(kinds & {"failover_completed", "backtrack_completed"})
    assert [str(moves)] == expected("events")


@pytest.mark.parametrize("name", CLUSTERS)
def test_each_cluster_has_its_data(fleet: Fleet, name: str) -> None:
    fleet.cluster(name).query("select 1")  # `up` waits only for main, and psql connects once
    assert answers(fleet.cluster(name), "format-2").splitlines() == expected(name)


def test_no_other_account_reads_what_the_release_has_left(fleet: Fleet) -> None:
    assert readable_by_others(fleet.main.directory) == []


@pytest.mark.long
def test_the_logical_slot_has_its_changes(fleet: Fleet) -> None:
    rows = fleet.main.query(
        "select data from pg_logical_slot_peek_changes("
        "'feed', null, null, 'include-xids', '0', 'skip-empty-xacts', '1')",
        shop(fleet.main),
    )
    assert [data for (data,) in rows] == expected("slot")


@pytest.mark.long
def test_the_aws_cluster_is_described_and_answers(fleet: Fleet) -> None:
    account = Account(fleet.main.boreal("aws-env"))
    rds = account.client("rds")

    def available() -> dict | None:
        (found,) = rds.describe_db_clusters(DBClusterIdentifier="app")["DBClusters"]
        return found if found["Status"] == "available" else None

    (app,) = rds.describe_db_clusters(DBClusterIdentifier="app")["DBClusters"]
    secret_arn = app["MasterUserSecret"]["SecretArn"]
    stored = account.client("secretsmanager").get_secret_value(SecretId=secret_arn)
    secret = json.loads(stored["SecretString"])
    question = (
        "select concat_ws('|', current_user, current_setting('random_page_cost'), count(*), "
        "md5(string_agg(m, '' order by i))) from t"
    )
    connect = partial(
        psycopg.connect,
        host=app["Endpoint"],
        port=app["Port"],
        user=secret["username"],
        password=secret["password"],
        dbname="postgres",
        connect_timeout=TIMEOUT_S,
    )
    ((by_password,),) = sql.query(connect, question)
    app = until(available, "app to be available")
    (instance,) = rds.describe_db_instances(DBInstanceIdentifier="app-1")["DBInstances"]
    tags = rds.list_tags_for_resource(ResourceName=app["DBClusterArn"])["TagList"]
    group = rds.describe_db_cluster_parameters(DBClusterParameterGroupName="tuned", Source="user")
    ((by_data_api,),) = account.client("rds-data").execute_statement(
        resourceArn=app["DBClusterArn"], secretArn=secret_arn, database="postgres", sql=question
    )["records"]
    fields = "Status MasterUsername StorageEncrypted DBClusterParameterGroup DbClusterResourceId"
    assert [
        *(f"{field}|{app[field]}" for field in fields.split()),
        "app-1|{DBInstanceStatus}|{DBInstanceClass}".format_map(instance),
        *map("tag|{Key}|{Value}".format_map, tags),
        *map("parameter|{ParameterName}|{ParameterValue}".format_map, group["Parameters"]),
        f"by the managed password|{by_password}",
        f"by the Data API|{by_data_api['stringValue']}",
    ] == expected("aws")


@pytest.mark.long
def test_a_node_is_replaced(fleet: Fleet) -> None:
    """The later tests verify what it has copied."""
    fleet.main.boreal("storage", "replace", "sn-3")
    assert "sn-7" in {each["name"] for each in fleet.main.status()["storage"]}


@pytest.mark.long
def test_the_snapshot_is_restored(fleet: Fleet) -> None:
    fleet.main.boreal("restore", "again", "--snapshot=monday")
    assert answers(fleet.cluster("again"), "format-2").splitlines() == expected("snapshot monday")


@pytest.mark.long
def test_the_state_that_the_backtrack_left_is_restored(fleet: Fleet) -> None:
    fleet.main.boreal("restore", "undone", f"--to={fleet.before_backtrack}")
    found = answers(fleet.cluster("undone"), "format-2").splitlines()
    assert found == expected("left by the backtrack")


@pytest.mark.parametrize("name", CLUSTERS)
@pytest.mark.long
def test_each_cluster_takes_writes_and_its_pages_agree(fleet: Fleet, name: str) -> None:
    cluster = fleet.cluster(name)
    cluster.query("select fill(20001, 20100)", shop(cluster))
    cluster.boreal("verify")
    assert f"{name}: written to and verified|{fleet.count_items(name)}" in EXPECTED
    if name == "main":
        cluster.boreal("wait", "--readers=1")
        cluster.boreal("failover")
        assert f"main: after a failover|{fleet.count_items(name)}" in EXPECTED
