"""Goal: RDS's calls restore from the archive, after the deletion of a cluster and after the loss of
its fleet, and the master user can log in afterwards. They really delete what they are asked to.

Method: boto3 against real fleets with an archive in a directory. Rows and logins confirm the
responses. tests/unit/aws_api/test_rds_backups.py has the cases that need no data.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from datetime import UTC, datetime
from urllib.parse import urlsplit

import psycopg
import pymysql
import pytest
from botocore.exceptions import WaiterError

from boreal.client.control import connect
from boreal.client.history import history_of
from tests.e2e.backups.helpers import (
    archive_directory,
    await_restorable,
    backups_named,
    cluster_of,
)
from tests.e2e.local import local_cluster
from tests.e2e.rds import add_instance, available, deleted, described, snapshots
from tests.e2e.roles import ask_control
from tests.support.aws_account import Account
from tests.support.waiting import until

POSTGRES, MYSQL = "aurora-postgresql", "aurora-mysql"

BOTH = [POSTGRES, pytest.param(MYSQL, marks=pytest.mark.long)]
SKIP = {"SkipFinalSnapshot": True}
IAM = {"EnableIAMDatabaseAuthentication": True}


class User:
    """Uses one fleet through AWS's API."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.account = Account(fleet.boreal("aws-env"))
        self.rds = self.account.client("rds")
        self.secrets = self.account.client("secretsmanager")

    def create(self, name, engine, **more):
        """A cluster with an empty table `t`, whose backup has begun."""
        master = {"MasterUsername": "anna", "ManageMasterUserPassword": True}
        self.rds.create_db_cluster(
            DBClusterIdentifier=name, Engine=engine, DatabaseName="shop", **master, **more
        )
        found = self.start(name)
        self.sql(name, "create table t (n int primary key)")
        await_restorable(self.fleet, name=name)
        return found

    def start(self, name):
        add_instance(self.rds, name, Engine=described(self.rds, name)["Engine"])
        return available(self.rds, name)

    def password(self, name):
        arn = described(self.rds, name)["MasterUserSecret"]["SecretArn"]
        return json.loads(self.secrets.get_secret_value(SecretId=arn)["SecretString"])["password"]

    def sql(self, name, statement, password=None, user=None):
        """The first column of the result."""
        found = described(self.rds, name)
        login = {
            "user": user or found["MasterUsername"],
            "password": password or self.password(name),
        }
        login |= {"host": found["Endpoint"], "port": found["Port"], "autocommit": True}
        if found["Engine"] == MYSQL:
            session = pymysql.connect(**login, database=found["DatabaseName"])
        else:
            session = psycopg.connect(**login, dbname=found["DatabaseName"])
        with closing(session), session.cursor() as cursor:
            cursor.execute(statement)
            return sorted(row[0] for row in cursor.fetchall()) if cursor.description else []

    def check_own_login(self, name):
        """`boreal dsn` opens the cluster, and the password of `main` does not."""
        own = urlsplit(self.fleet.boreal("dsn", "--cluster", name).strip()).password
        assert self.sql(name, "select 1", own, "boreal") == [1]
        with pytest.raises((psycopg.Error, pymysql.Error), match=r"password|Access denied"):
            self.sql(name, "select 1", self.fleet.config.password, "boreal")

    def retained(self, name):
        asked = [{"Name": "db-cluster-id", "Values": [name]}]
        found = self.rds.describe_db_cluster_automated_backups(Filters=asked)
        return found["DBClusterAutomatedBackups"]

    def restore(self, name, backup, **target):
        self.rds.restore_db_cluster_to_point_in_time(
            DBClusterIdentifier=name,
            SourceDbClusterResourceId=backup["DbClusterResourceId"],
            **target or {"UseLatestRestorableTime": True},
        )

    def in_archive(self):
        """The names of the backups, read from the store."""

        async def read():
            async with connect(self.fleet.config) as control:
                return await control.backups.listing()

        return {each.spec.name for each in asyncio.run(read()).backups}


def now():
    return datetime.now(UTC)


@pytest.mark.parametrize("engine", BOTH)
def test_a_deleted_cluster_is_restored_to_a_time_and_then_deleted_for_good(fleet, names, engine):
    user, app, again = User(fleet), names(), names()
    rds = user.rds
    created = user.create(app, engine, BackupRetentionPeriod=3, StorageEncrypted=True)
    assert backups_named(fleet, app)[0]["master_key"]
    user.check_own_login(app)
    rds.modify_db_cluster(DBClusterIdentifier=app, BackupRetentionPeriod=5)
    user.sql(app, "insert into t values (1)")
    then, first_password = now(), user.password(app)
    user.secrets.rotate_secret(SecretId=created["MasterUserSecret"]["SecretArn"])
    user.sql(app, "insert into t values (2)")
    last_commit = now()
    deleted(rds, app, **SKIP, DeleteAutomatedBackups=False)

    def complete():
        found = [each for each in user.retained(app) if "RestoreWindow" in each]
        return next((x for x in found if x["RestoreWindow"]["LatestTime"] >= last_commit), None)

    backup = until(complete, "the retained backup to have the last commit")
    assert (backup["Status"], backup["BackupRetentionPeriod"]) == ("retained", 5)
    with pytest.raises(rds.exceptions.InvalidRestoreFault, match="can be restored to times from"):
        user.restore(again, backup, RestoreToTime=created["ClusterCreateTime"])
    user.restore(again, backup, RestoreToTime=then)
    assert user.start(again)["StorageEncrypted"]
    assert "MasterUserSecret" not in described(rds, again)
    assert user.sql(again, "select n from t", first_password) == [1]
    user.check_own_login(again)

    rds.delete_db_cluster_automated_backup(DbClusterResourceId=backup["DbClusterResourceId"])
    until(lambda: not user.retained(app), "the retained backup to be deleted")
    assert app not in user.in_archive()


@pytest.mark.long
def test_the_deletion_of_a_backup_outlasts_the_service_and_a_frozen_replicator(fleet, names):
    user, app = User(fleet), names()
    user.create(app, POSTGRES, BackupRetentionPeriod=3)
    fleet.boreal("pause", "replicator")
    try:
        user.rds.delete_db_instance(DBInstanceIdentifier=f"{app}-1")
        user.rds.delete_db_cluster(DBClusterIdentifier=app, **SKIP)
        fleet.boreal("kill", "aws")
    finally:
        fleet.boreal("resume", "replicator")
    fleet.boreal("aws-env")
    until(lambda: app not in user.in_archive(), "the backup to go with its cluster")


@pytest.mark.long
@pytest.mark.parametrize("engine", [POSTGRES, MYSQL])
def test_a_new_fleet_restores_what_a_lost_one_left(engine):
    with archive_directory() as archive:
        options = ("--readers=0", "--postgres=bundled", "--archive-timeout=1s")
        options += (f"--archive={archive}",)
        with local_cluster(*options) as lost:
            user = User(lost)
            user.create("app", engine)
            user.sql("app", "insert into t values (1)")
            monday = {"DBClusterSnapshotIdentifier": "monday"}
            user.rds.create_db_cluster_snapshot(DBClusterIdentifier="app", **monday)
            until(lambda: snapshots(user.rds) == {"monday": "available"}, "the snapshot")
            assert "snapshot-monday" in user.in_archive()
            user.sql("app", "insert into t values (2)")
            password = user.password("app")
        with local_cluster(*options) as fleet:
            user = User(fleet)
            rds = user.rds
            ((archived, status),) = snapshots(rds).items()
            assert (archived[:7], status) == ("monday-", "available")
            (backup,) = user.retained("app")
            user.restore("app", backup, UseLatestRestorableTime=True, **IAM)
            rds.restore_db_cluster_from_snapshot(
                DBClusterIdentifier="old", SnapshotIdentifier="monday", Engine=engine
            )
            assert "MasterUserSecret" not in user.start("app")
            assert user.sql("app", "select n from t", password) == [1, 2]
            user.check_own_login("app")
            rds.modify_db_cluster(
                DBClusterIdentifier="app", ManageMasterUserPassword=True, EnableHttpEndpoint=True
            )
            assert user.password("app") != password
            assert user.sql("app", "select n from t") == [1, 2]
            if engine == POSTGRES:
                check_data_api_and_iam_login(user, described(rds, "app"))

            user.start("old")
            rds.modify_db_cluster(DBClusterIdentifier="old", MasterUserPassword="correct-horse")
            assert user.sql("old", "select n from t", "correct-horse") == [1]
            rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier=archived)
            assert not snapshots(rds)
            until(lambda: "snapshot-monday" not in user.in_archive(), "the snapshot to be deleted")


def check_data_api_and_iam_login(user, cluster):
    answer = user.account.client("rds-data").execute_statement(
        resourceArn=cluster["DBClusterArn"],
        secretArn=cluster["MasterUserSecret"]["SecretArn"],
        sql="select max(n) from t",
    )
    assert answer["records"] == [[{"longValue": 2}]]
    name = cluster["DBClusterIdentifier"]
    user.sql(name, "create user ben; grant rds_iam to ben")
    token = user.rds.generate_db_auth_token(cluster["Endpoint"], cluster["Port"], "ben")
    assert user.sql(name, "select current_user", token, "ben") == ["ben"]


@pytest.mark.long
def test_a_time_before_the_nodes_history_comes_from_the_archive_unless_that_is_damaged():
    def restore(name, time):
        user.rds.restore_db_cluster_to_point_in_time(
            DBClusterIdentifier=name, SourceDBClusterIdentifier="app", RestoreToTime=time
        )
        return fleet.catalog(lambda catalog: catalog.get(name)).spec.origin

    def history_has_moved_on():
        user.sql("app", "insert into t select max(n) + 1 from t")
        cluster_of(fleet, "app").take_bundle()
        status = ask_control(cluster_of(fleet, "app"), lambda control: control.cluster_status())
        return history_of(status).oldest_unix_ms > then.timestamp() * 1000

    def failures():
        asked = {"SourceType": "db-cluster", "SourceIdentifier": "broken"}
        return user.rds.describe_events(**asked, EventCategories=["failure"])["Events"]

    options = ("--readers=0", "--postgres=bundled", "--archive-timeout=1s", "--window=1s")
    with local_cluster(*options) as fleet:  # its archive is in the data directory
        user = User(fleet)
        user.create("app", POSTGRES, StorageEncrypted=True)
        user.sql("app", "insert into t values (1)")
        then = now()
        until(history_has_moved_on, "the nodes to forget that time")
        earliest = described(user.rds, "app")["EarliestRestorableTime"]
        assert restore("then", then).HasField("archive")
        assert user.start("then")["StorageEncrypted"]
        assert user.sql("then", "select n from t", user.password("app")) == [1]
        restore("earliest", earliest)
        user.start("earliest")
        assert user.sql("earliest", "select current_user", user.password("app")) == ["anna"]

        volume = cluster_of(fleet, "app").entry().state.volume_id
        for part in fleet.directory.glob(f"replicator/archive/volumes/{volume}/parts/*"):
            part.write_bytes(part.read_bytes()[:-1])
        restore("broken", then)
        add_instance(user.rds, "broken")
        with pytest.raises(WaiterError, match="incompatible-restore"):
            user.rds.get_waiter("db_instance_available").wait(
                DBInstanceIdentifier="broken-1", WaiterConfig={"Delay": 1}
            )
        assert f"volumes/{volume}/parts/" in until(failures, "the event")[0]["Message"]
        deleted(user.rds, "broken")
