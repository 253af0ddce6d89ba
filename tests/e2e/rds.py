"""RDS calls that wait for their result."""

from __future__ import annotations

from datetime import UTC, timedelta

from tests.support.incidents import expect, fleet_logs
from tests.support.waiting import until

CREATE = (
    "rds create-db-cluster --db-cluster-identifier prod-app --engine aurora-postgresql "
    "--engine-version 17.4 --serverless-v2-scaling-configuration MinCapacity=0.5,MaxCapacity=16 "
    "--master-username dbadmin --manage-master-user-password --vpc-security-group-ids sg-0abc123 "
    "--db-subnet-group-name prod-private --storage-encrypted --kms-key-id alias/aurora "
    "--backup-retention-period 14 --deletion-protection"
)
INSTANCE = (
    "rds create-db-instance --db-instance-identifier prod-app-{role} --db-cluster-identifier "
    "prod-app --db-instance-class db.serverless --engine aurora-postgresql"
)
ENGINE = {"Engine": "aurora-postgresql"}


def described(rds, name):
    (found,) = rds.describe_db_clusters(DBClusterIdentifier=name)["DBClusters"]
    return found


def available(rds, name):
    """Wait until the cluster and all its instances are, and describe it."""

    def check():
        filters = [{"Name": "db-cluster-id", "Values": [name]}]
        instances = rds.describe_db_instances(Filters=filters)["DBInstances"]
        found = described(rds, name)
        states = {found["Status"], *(each["DBInstanceStatus"] for each in instances)}
        assert "failed" not in states
        return found if states == {"available"} else None

    return until(check, f"{name} to be available")


def deleted(rds, name, **how):
    """Delete it with its instances, and wait until it is gone."""
    members = described(rds, name)["DBClusterMembers"]
    fleet_logs.open_new()
    if len(members) > 1:  # a reader may take over from the deleted writer
        expect("restart", "failover")
    for member in members:
        rds.delete_db_instance(DBInstanceIdentifier=member["DBInstanceIdentifier"])
    rds.delete_db_cluster(DBClusterIdentifier=name, **how or {"SkipFinalSnapshot": True})
    until(lambda: name not in names(rds), f"{name} to be gone")


def names(rds):
    return [each["DBClusterIdentifier"] for each in rds.describe_db_clusters()["DBClusters"]]


def snapshots(rds):
    found = rds.describe_db_cluster_snapshots()["DBClusterSnapshots"]
    return {each["DBClusterSnapshotIdentifier"]: each["Status"] for each in found}


def add_instance(rds, name, **more):
    given = {"DBClusterIdentifier": name, "DBInstanceClass": "db.r6g.large", **ENGINE, **more}
    rds.create_db_instance(DBInstanceIdentifier=f"{name}-1", **given)


def iso(moment):
    """The next millisecond, as the command line takes it."""
    later = (moment + timedelta(milliseconds=1)).astimezone(UTC)
    return later.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def give_backtrack_window(fleet, rds, name, seconds):
    """Aurora has no window for PostgreSQL, and adds none to an existing cluster."""
    fleet.boreal("aws-env", "--no-like-aurora")
    try:
        rds.modify_db_cluster(
            DBClusterIdentifier=name, BacktrackWindow=seconds, ApplyImmediately=True
        )
    finally:
        fleet.boreal("aws-env", "--like-aurora")
