"""Goal: a cluster is copied before it has an instance, gets a new port and a proxy, and is
encrypted by a restore, all as on AWS.

Method: the steps of one scenario through the RDS API. Clients log in as the master user, and a
marker is looked for in the storage nodes' files.
"""

from contextlib import suppress

import psycopg
import pytest
from botocore.exceptions import ClientError

from boreal.client.capacity import why_never_paused
from boreal.local.ports import free_ports, is_free
from boreal.rpc.generated.catalog_pb2 import ClusterState
from storage_node.log.state_file import read_state
from tests.e2e.local import NODES, LocalCluster
from tests.e2e.rds import ENGINE, add_instance, available, deleted, snapshots
from tests.support.aws_account import Account
from tests.support.live_directory import find
from tests.support.proxies import running_proxy
from tests.support.waiting import until

pytestmark = pytest.mark.in_order

MARKER, PASSWORD = "nightjar", "of-the-source"
COPY = {"DBClusterIdentifier": "copy"}


@pytest.fixture(scope="module")
def account(cluster):
    return Account(cluster.boreal("aws-env"))


@pytest.fixture(scope="module")
def rds(account):
    return account.client("rds")


@pytest.fixture(scope="module")
def query(cluster, rds):
    """Runs SQL in a cluster, as the master user, at the endpoint that the API describes."""

    def run(name, sql):
        found = available(rds, name)
        with psycopg.connect(
            host=found["Endpoint"],
            port=found["Port"],
            user="anna",
            password=PASSWORD,
            dbname="shop",
            sslmode="verify-full",
            sslrootcert=cluster.config.fleet.tls_dir / "ca.crt",
        ) as session:
            cursor = session.execute(sql)
            return cursor.fetchall() if cursor.description else None

    return run


@pytest.fixture(scope="module")
def copy(cluster, rds):
    """Restored from the copy of a snapshot that was taken before there was an instance."""
    source = {"DBClusterIdentifier": "bare"}
    login = {"MasterUsername": "anna", "MasterUserPassword": PASSWORD}
    rds.create_db_cluster(**source, **ENGINE, **login, DatabaseName="shop")
    rds.create_db_cluster_snapshot(**source, DBClusterSnapshotIdentifier="first")
    rds.copy_db_cluster_snapshot(
        SourceDBClusterSnapshotIdentifier="first", TargetDBClusterSnapshotIdentifier="second"
    )
    deleted(rds, "bare", FinalDBSnapshotIdentifier="last")
    assert [snapshots(rds)[each] for each in ("first", "second", "last")] == ["available"] * 3
    rds.restore_db_cluster_from_snapshot(**COPY, **ENGINE, SnapshotIdentifier="second")
    for each in ("first", "second", "last"):
        rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier=each)
    add_instance(rds, "copy")
    yield LocalCluster(cluster.directory / "clusters" / "copy")
    deleted(rds, "copy")


def test_the_copy_of_a_cluster_without_instances_has_its_master_user(copy, query):
    query("copy", f"create table marked as select '{MARKER}'::text word")
    assert query("copy", "select current_user, word from marked") == [("anna", MARKER)]


@pytest.mark.expects("restart")
@pytest.mark.parametrize("is_taken", [pytest.param(False, marks=pytest.mark.long), True])
def test_clients_connect_at_a_new_port(cluster, rds, copy, query, is_taken):
    before = available(rds, "copy")
    port = cluster.config.postgres_port if is_taken else free_ports(1)[0]
    assert rds.modify_db_cluster(**COPY, Port=port)["DBCluster"]["Port"] == port
    assert query("copy", "table marked") == [(MARKER,)]
    assert (available(rds, "copy")["Endpoint"] != before["Endpoint"]) == is_taken
    assert is_free(before["Port"], before["Endpoint"])
    assert cluster.query("select to_regclass('marked')") == [(None,)]
    with pytest.raises(ClientError, match="boreal up --port 2000"):
        rds.modify_db_cluster(DBClusterIdentifier="main", Port=2000)


def has_marker(volume):
    for path in find(volume):
        with suppress(FileNotFoundError):  # a running node deletes files
            if path.is_file() and MARKER.encode() in path.read_bytes():
                return True
    return False


def test_a_restore_with_a_key_is_encrypted_on_disk(cluster, rds, copy, query):
    rds.create_db_cluster_snapshot(**COPY, DBClusterSnapshotIdentifier="plain")
    rds.restore_db_cluster_from_snapshot(
        DBClusterIdentifier="safe", **ENGINE, SnapshotIdentifier="plain", KmsKeyId="alias/aws/rds"
    )
    rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier="plain")  # while it is copied
    add_instance(rds, "safe")
    query("safe", "insert into marked table marked")
    assert query("safe", "table marked") == [(MARKER,)] * 2
    assert [available(rds, each)["StorageEncrypted"] for each in ("copy", "safe")] == [False, True]
    plain = copy.entry().state.volume_id
    safe = LocalCluster(cluster.directory / "clusters" / "safe").entry().state.volume_id
    for volumes in (cluster.directory / node / "volumes" for node in NODES):
        assert read_state(volumes / safe / "state").encrypted
        assert (has_marker(volumes / plain), has_marker(volumes / safe)) == (True, False)
    until(lambda: "plain" not in snapshots(rds), "the snapshot to be deleted")
    deleted(rds, "safe")


@pytest.mark.expects("restart")
@pytest.mark.long
def test_a_cluster_pauses_only_without_a_proxy(account, copy):
    def is_paused():
        return copy.entry().state.phase == ClusterState.PAUSED

    copy.boreal("capacity", "0.5:2", "--pause-after=1")
    until(is_paused, "the cluster to pause")
    # A proxy does not connect to a paused cluster by itself, so its health shows the resume.
    with running_proxy(account, "POSTGRESQL", {"anna": PASSWORD}, "awake", "copy"):
        assert "RDS Proxy never pauses" in why_never_paused(copy.entry().spec)
    until(is_paused, "the cluster to pause again")
