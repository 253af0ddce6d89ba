"""Goal: a cluster has the options that it was created with: encryption on a plain fleet, the port
of another cluster, and all that Terraform compares.

Method: one such cluster is made through the RDS API, whose process is killed meanwhile. A marker
is written to it and looked for in the storage nodes' files; clients ask whom they have reached.
"""

import json
from contextlib import suppress

import psycopg
import pytest
from botocore.exceptions import ClientError

from storage_node.log.state_file import read_state
from tests.e2e.disks import lose_disk, whole
from tests.e2e.local import NODES
from tests.e2e.rds import ENGINE, add_instance, available, deleted, described
from tests.support.aws_account import Account
from tests.support.live_directory import find
from tests.support.waiting import until

MARKER = "kingfisher"
OF_CLUSTER = {
    "BackupRetentionPeriod": 7,
    "CopyTagsToSnapshot": True,
    "DatabaseName": "orders",
    "DeletionProtection": False,
    "EngineMode": "provisioned",
    "EngineVersion": "17.5",
    "MasterUsername": "postgres",
    "PreferredBackupWindow": "01:00-02:00",
    "PreferredMaintenanceWindow": "mon:03:00-mon:04:00",
    "AutoMinorVersionUpgrade": False,
    "EngineLifecycleSupport": "open-source-rds-extended-support-disabled",
}
OF_INSTANCE = {
    "AutoMinorVersionUpgrade": False,
    "CopyTagsToSnapshot": False,
    "PromotionTier": 0,
    "PubliclyAccessible": False,
}
TAGS = [{"Key": "stage", "Value": "test"}, {"Key": "team", "Value": "blue"}]


@pytest.fixture(scope="module")
def account(cluster):
    return Account(cluster.boreal("aws-env"))


@pytest.fixture(scope="module")
def rds(account):
    return account.client("rds")


@pytest.fixture(scope="module")
def twin(cluster, rds, connect):
    first_answer = rds.create_db_cluster(
        DBClusterIdentifier="twin",
        ManageMasterUserPassword=True,
        Port=cluster.config.postgres_port,
        StorageEncrypted=True,
        Tags=TAGS,
        **ENGINE,
        **OF_CLUSTER,
    )["DBCluster"]
    add_instance(rds, "twin", **OF_INSTANCE, Tags=TAGS[:1])
    cluster.boreal("kill", "aws")
    cluster.boreal("aws-env")
    available(rds, "twin")
    with connect(first_answer["Endpoint"]) as connection:
        connection.execute(f"create table marked as select '{MARKER}'::text word")
    yield first_answer
    deleted(rds, "twin")


@pytest.fixture(scope="module")
def connect(cluster, account, rds):
    """Connects to a host as the twin's master user."""
    secrets = account.client("secretsmanager")

    def to(host, database="postgres"):
        arn = described(rds, "twin")["MasterUserSecret"]["SecretArn"]
        login = json.loads(secrets.get_secret_value(SecretId=arn)["SecretString"])
        return psycopg.connect(
            host=host,
            port=cluster.config.postgres_port,
            user=login["username"],
            password=login["password"],
            dbname=database,
            sslmode="verify-full",
            sslrootcert=cluster.config.fleet.tls_dir / "ca.crt",
            autocommit=True,
        )

    return to


def encrypted_volumes(cluster, node):
    found = (cluster.directory / node / "volumes").glob("[!.]*/state")
    return {path.parent for path in found if read_state(path).encrypted}


def test_a_second_cluster_at_the_same_port_has_addresses_of_its_own(cluster, rds, twin, connect):
    assert twin["Port"] == cluster.config.postgres_port
    (instance,) = rds.describe_db_instances(DBInstanceIdentifier="twin-1")["DBInstances"]
    own = instance["Endpoint"]["Address"]
    for host in (twin["Endpoint"], twin["ReaderEndpoint"], own):
        with connect(host) as connection:
            assert connection.execute("table marked").fetchall() == [(MARKER,)]
    assert cluster.query("select to_regclass('marked')") == [(None,)]
    assert MARKER in cluster.boreal("psql", "--cluster=twin", "-c", "table marked")

    # AWS's drivers find instances by this query. The first cluster's address would misdirect them.
    topology = (
        "select server_id, case when session_id = 'MASTER_SESSION_ID' then true else false end "
        "from aurora_replica_status()"
    )
    with connect(own) as connection:
        until(lambda: connection.execute(topology).fetchall() == [(own, True)], own)


def test_terraform_finds_what_it_set_though_the_service_was_killed(rds, twin, connect):
    """What its provider sends and compares afterwards: a difference is a plan that never ends."""
    found = available(rds, "twin")
    with connect(found["Endpoint"], found["DatabaseName"]) as connection:
        assert connection.execute("select current_database(), current_user").fetchall() == [
            ("orders", "postgres")
        ]
    assert {key: found[key] for key in OF_CLUSTER} == OF_CLUSTER
    assert found["TagList"] == TAGS
    (instance,) = rds.describe_db_instances(DBInstanceIdentifier="twin-1")["DBInstances"]
    assert {key: instance[key] for key in OF_INSTANCE} == OF_INSTANCE
    assert instance["TagList"] == TAGS[:1]
    rds.modify_db_cluster(
        DBClusterIdentifier="twin", BackupRetentionPeriod=14, ApplyImmediately=True
    )
    arn = found["DBClusterArn"]
    rds.remove_tags_from_resource(ResourceName=arn, TagKeys=["stage"])
    rds.add_tags_to_resource(ResourceName=arn, Tags=[{"Key": "team", "Value": "green"}])
    found = described(rds, "twin")
    assert {key: found[key] for key in OF_CLUSTER} == {**OF_CLUSTER, "BackupRetentionPeriod": 14}
    assert found["TagList"] == [{"Key": "team", "Value": "green"}]


def test_encryption_is_inherited_by_branches_and_rebuilt_copies(cluster, twin):
    assert twin["StorageEncrypted"]
    assert (cluster.directory / "master-key").stat().st_mode & 0o077 == 0
    cluster.boreal("snapshot", "of-twin", "--from=twin")
    lose_disk(cluster, "sn-6")
    until(
        lambda: all(len(encrypted_volumes(cluster, node)) == 2 for node in NODES),
        "both volumes, and no other, to be encrypted on every node",
    )
    whole(cluster)
    keys = [(x / "key").read_text() for node in NODES for x in encrypted_volumes(cluster, node)]
    assert len(set(keys)) == 2 * len(NODES)
    for volume in encrypted_volumes(cluster, "sn-1"):
        for path in find(volume):
            with suppress(FileNotFoundError):  # a running node deletes files
                assert not path.is_file() or MARKER.encode() not in path.read_bytes(), path
    cluster.boreal("drop", "of-twin", "--yes")


def test_a_copy_of_plain_pages_is_not_called_encrypted(rds):
    with pytest.raises(ClientError, match="is not encrypted"):
        rds.restore_db_cluster_to_point_in_time(
            DBClusterIdentifier="untrue",
            SourceDBClusterIdentifier="main",
            UseLatestRestorableTime=True,
            KmsKeyId="alias/aurora",
        )
