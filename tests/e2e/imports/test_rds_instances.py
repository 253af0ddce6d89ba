"""Goal: both of AWS's routes from an RDS instance to Aurora lose nothing, on both engines.

Method: the `aws` command migrates one instance by a snapshot, and by an Aurora read replica while a
client keeps a ledger of its commits. boto3 does what only sets up, waits or cleans up.
"""

from __future__ import annotations

import itertools
import threading
from contextlib import closing, contextmanager
from dataclasses import dataclass

import psycopg
import pymysql
import pytest
from botocore.exceptions import ClientError

from tests.e2e.rds import available, deleted, described, names
from tests.support.aws_account import Account
from tests.support.waiting import until

PASSWORD = "a-long-password"
SHOP = {"DBInstanceIdentifier": "shop"}


@dataclass(frozen=True)
class Engine:
    rds: str
    version: str
    aurora: str
    lag_metric: str

    def connect(self, host, port):
        login = {"host": host, "port": port, "user": "owner", "password": PASSWORD}
        if self.rds == "mysql":
            return closing(pymysql.connect(**login, database="orders", autocommit=True))
        return psycopg.connect(**login, dbname="orders", autocommit=True)

    def query(self, address, statement):
        with self.connect(*address) as connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return [row[0] for row in cursor.fetchall()] if cursor.description else None


POSTGRES = Engine("postgres", "17.4", "aurora-postgresql", "RDSToAuroraPostgreSQLReplicaLag")
MYSQL = Engine("mysql", "8.0.39", "aurora-mysql", "AuroraBinlogReplicaLag")
LEDGER = "select id from ledger order by id"


@pytest.fixture(scope="module")
def account(fleet):
    return Account(fleet.boreal("aws-env"))


@pytest.fixture(scope="module")
def rds(account):
    return account.client("rds")


def instance(rds):
    return rds.describe_db_instances(**SHOP)["DBInstances"][0]


@pytest.fixture(scope="module", params=[POSTGRES, MYSQL], ids=lambda each: each.rds)
def engine(request):
    return request.param


@pytest.fixture(scope="module")
def source(account, rds, engine):
    """The address of the RDS instance, whose ledger has the row 0."""
    account.aws(
        f"rds create-db-instance --db-instance-identifier shop --engine {engine.rds} "
        f"--engine-version {engine.version} --db-instance-class db.t4g.micro --db-name orders "
        f"--allocated-storage 20 --master-username owner --master-user-password {PASSWORD}"
    )
    until(lambda: instance(rds)["DBInstanceStatus"] == "available", "the instance")
    endpoint = instance(rds)["Endpoint"]
    address = endpoint["Address"], endpoint["Port"]
    engine.query(address, "create table ledger (id int primary key)")
    engine.query(address, "insert into ledger values (0)")
    yield address
    rds.delete_db_instance(**SHOP, SkipFinalSnapshot=True)
    until(lambda: len(rds.describe_db_instances()["DBInstances"]) == 1, "the instance to be gone")


def add_instance(rds, engine, name, instance_class="db.t4g.medium", cluster="aurora"):
    rds.create_db_instance(
        DBInstanceIdentifier=name,
        DBClusterIdentifier=cluster,
        DBInstanceClass=instance_class,
        Engine=engine.aurora,
    )
    return available(rds, cluster)


@pytest.mark.long
def test_by_snapshot(account, rds, engine, source):
    assert names(rds) == ["main"]
    taken = account.aws(
        "rds create-db-snapshot --db-instance-identifier shop --db-snapshot-identifier before"
    )["DBSnapshot"]
    assert (taken["Engine"], taken["EngineVersion"]) == (engine.rds, engine.version)
    rds.get_waiter("db_snapshot_available").wait(DBSnapshotIdentifier="before")
    expected = engine.query(source, LEDGER)
    engine.query(source, "insert into ledger values (-1)")
    account.aws(
        "rds restore-db-cluster-from-snapshot --db-cluster-identifier shop "
        f"--engine {engine.aurora} --snapshot-identifier {taken['DBSnapshotArn']}"
    )
    restored = add_instance(rds, engine, "shop-1", cluster="shop")
    assert engine.query((restored["Endpoint"], restored["Port"]), LEDGER) == expected
    deleted(rds, "shop")
    rds.delete_db_snapshot(DBSnapshotIdentifier="before")


@contextmanager
def writing(engine, address):
    """Commits rows until the block ends. Yields the list of those that were acknowledged."""
    acknowledged, stop = [], threading.Event()

    def write():
        with engine.connect(*address) as connection, connection.cursor() as cursor:
            for number in itertools.count(1):
                cursor.execute(f"insert into ledger values ({number})")
                acknowledged.append(number)
                if stop.wait(0.02):
                    return

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield acknowledged
        assert thread.is_alive(), "the source refused a commit"
    finally:
        stop.set()
        thread.join()


@pytest.mark.long  # in CI: tests/differential/test_short_seeds.py
def test_by_read_replica(account, rds, engine, source):
    arn = instance(rds)["DBInstanceArn"]
    with writing(engine, source) as acknowledged:
        account.aws(
            f"rds create-db-cluster --db-cluster-identifier aurora --engine {engine.aurora} "
            f"--replication-source-identifier {arn} "
            "--serverless-v2-scaling-configuration MinCapacity=0.5,MaxCapacity=4"
        )
        replica = add_instance(rds, engine, "aurora-1")
        assert replica["ReplicationSourceIdentifier"] == arn
        assert instance(rds)["ReadReplicaDBClusterIdentifiers"] == ["aurora"]
        readers, newest = (replica["ReaderEndpoint"], replica["Port"]), len(acknowledged) + 5
        until(lambda: newest in engine.query(readers, LEDGER), "the replica to follow")
        with pytest.raises(ClientError, match="has read replicas"):
            rds.delete_db_instance(**SHOP, SkipFinalSnapshot=True)
        metrics = account.client("cloudwatch")
        until(lambda: metrics.list_metrics(MetricName=engine.lag_metric)["Metrics"], "its lag")
        before = list(acknowledged)
        account.aws("rds promote-read-replica-db-cluster --db-cluster-identifier aurora")
    promoted = available(rds, "aurora")
    assert "ReplicationSourceIdentifier" not in promoted
    writer = promoted["Endpoint"], promoted["Port"]
    rows = [each for each in engine.query(writer, LEDGER) if each > 0]
    assert len(rows) >= len(before)
    assert rows == acknowledged[: len(rows)]

    engine.query(writer, "insert into ledger values (-2)")
    engine.query(source, "insert into ledger values (-3)")
    add_instance(rds, engine, "aurora-2", "db.serverless")
    assert len(described(rds, "aurora")["DBClusterMembers"]) == 2
    assert engine.query(readers, "select id from ledger where id < -1") == [-2]
    deleted(rds, "aurora")
