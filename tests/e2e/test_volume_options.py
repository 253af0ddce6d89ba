"""Goal: on a plain fleet, one volume can be encrypted, and two clusters can have the same port.

Method: an encrypted cluster is made through the RDS API at the port of the first cluster. A marker
is written to it and looked for in the storage nodes' files; clients ask whom they have reached.
"""

import psycopg
import pytest
from botocore.exceptions import ClientError

from storage_node.log.state_file import read_state
from tests.e2e.local import NODES
from tests.e2e.test_aws import available, deleted
from tests.e2e.test_lost_disk import lose_disk, whole
from tests.support.aws_account import Account
from tests.support.waiting import until

MARKER = "kingfisher"
PASSWORD = "long-enough"


@pytest.fixture(scope="module")
def rds(cluster):
    return Account(cluster.boreal("aws-env")).client("rds")


@pytest.fixture(scope="module")
def twin(cluster, rds):
    first_answer = rds.create_db_cluster(
        DBClusterIdentifier="twin",
        Engine="aurora-postgresql",
        MasterUsername="dbadmin",
        MasterUserPassword=PASSWORD,
        Port=cluster.config.postgres_port,
        StorageEncrypted=True,
    )["DBCluster"]
    rds.create_db_instance(
        DBInstanceIdentifier="twin-1",
        DBClusterIdentifier="twin",
        DBInstanceClass="db.t4g.medium",
        Engine="aurora-postgresql",
    )
    available(rds, "twin")
    with connect(cluster, first_answer["Endpoint"]) as connection:
        connection.execute(f"create table marked as select '{MARKER}'::text word")
    yield first_answer
    deleted(rds, "twin")


def connect(cluster, host):
    return psycopg.connect(
        host=host,
        port=cluster.config.postgres_port,
        user="dbadmin",
        password=PASSWORD,
        dbname="postgres",
        sslmode="verify-full",
        sslrootcert=cluster.config.tls_dir / "ca.crt",
        autocommit=True,
    )


def encrypted_volumes(cluster, node):
    found = (cluster.directory / node / "volumes").glob("[!.]*/state")
    return {path.parent for path in found if read_state(path).encrypted}


def test_a_second_cluster_at_the_same_port_has_addresses_of_its_own(cluster, rds, twin):
    assert twin["Port"] == cluster.config.postgres_port
    (instance,) = rds.describe_db_instances(DBInstanceIdentifier="twin-1")["DBInstances"]
    own = instance["Endpoint"]["Address"]
    for host in (twin["Endpoint"], twin["ReaderEndpoint"], own):
        with connect(cluster, host) as connection:
            assert connection.execute("table marked").fetchall() == [(MARKER,)]
    assert cluster.query("select to_regclass('marked')") == [(None,)]
    assert MARKER in cluster.boreal("psql", "--cluster=twin", "-c", "table marked")

    # AWS's drivers find instances by this query. The first cluster's address would misdirect them.
    topology = (
        "select server_id, case when session_id = 'MASTER_SESSION_ID' then true else false end "
        "from aurora_replica_status()"
    )
    with connect(cluster, own) as connection:
        until(lambda: connection.execute(topology).fetchall() == [(own, True)], own)


def test_the_command_refuses_a_port_that_is_taken(cluster):
    said = cluster.boreal("clone", "late", f"--port={cluster.config.postgres_port}", check=False)
    assert "is taken" in said
    assert not (cluster.directory / "clusters" / "late").exists()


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
    for volume in encrypted_volumes(cluster, "sn-1"):
        for path in volume.rglob("*"):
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
