"""Goal: the calls for global clusters, read replicas and copies answer and refuse as AWS's do.

Method: two RDS services on in-memory control planes that share their global clusters.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from aws_api.cloudwatch import global_database
from aws_api.rds import master_user
from aws_api.rds.data_api_targets import target
from aws_api.regions.peers import Peer
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.errors import BadUsage, NotNow, Unreachable
from boreal.rpc.generated.regions_pb2 import GlobalClusterState, MemberState
from tests.support.aws_api.fake_control import ENGINE, FakeRds, opt_out
from tests.support.aws_api.fake_regions import FakeRegions

EAST, WEST = "us-east-1", "us-west-2"
SHOP = {"GlobalClusterIdentifier": "shop"}
LONG = "an-identifier-that-the-catalog-has-to-shorten"


def arn(region, name, kind="cluster"):
    return f"arn:aws:rds:{region}:111122223333:{kind}:{name}"


@pytest.fixture
def west(rds):
    return rds


@pytest.fixture
def east(tmp_path):
    service = FakeRds(tmp_path / "east", EAST)
    yield service
    service.records.close()


@pytest.fixture(autouse=True)
def regions(east, west):
    return FakeRegions(east, west)


@pytest.fixture
def shop(east, west):
    """Both members have the same identifier."""
    east("CreateGlobalCluster", **SHOP, **ENGINE, EngineVersion="16.6", DatabaseName="orders")
    east.create(LONG, **SHOP)
    west("CreateDBCluster", DBClusterIdentifier=LONG, **SHOP, **ENGINE)


def shown(rds):
    return rds("DescribeGlobalClusters", **SHOP)["GlobalClusters"][0]


def test_members_inherit_and_name_each_other(shop, east, west):
    secondary = west.cluster(LONG)
    inherited = ("MasterUsername", "DatabaseName", "EngineVersion", "GlobalClusterIdentifier")
    assert [secondary[each] for each in inherited] == ["anna", "orders", "16.6", "shop"]
    assert secondary["ReplicationSourceIdentifier"] == arn(EAST, LONG)
    primary, _ = shown(west)["GlobalClusterMembers"]
    assert (primary["DBClusterArn"], primary["Readers"]) == (arn(EAST, LONG), [arn(WEST, LONG)])
    east("ModifyDBCluster", DBClusterIdentifier=LONG, EngineVersion="16.8")
    assert shown(west)["EngineVersion"] == "16.8"
    for name, value, count in (
        ("region", EAST, 1),
        ("region", "eu-west-1", 0),
        ("db-cluster-id", arn(EAST, LONG), 1),
        ("db-cluster-id", arn(EAST, "main"), 0),
    ):
        found = west("DescribeGlobalClusters", Filters=[{"Name": name, "Values": [value]}])
        assert len(found["GlobalClusters"]) == count


def test_a_secondary_cannot_differ_from_its_primary(east, west):
    east("CreateGlobalCluster", **SHOP, SourceDBClusterIdentifier=arn(EAST, "main"))
    for given, words in (
        ({"MasterUsername": "anna"}, "Cannot specify user name"),
        ({"DatabaseName": "orders"}, "Cannot specify database name"),
        ({"Engine": "aurora-mysql"}, "Engine should match"),
        ({"StorageEncrypted": True}, "StorageEncrypted should match"),
        ({"EnableGlobalWriteForwarding": True}, "stock ones"),
        ({"ReplicationSourceIdentifier": arn(EAST, "other")}, "only be the primary"),
        ({"GlobalClusterIdentifier": "none"}, "not found"),
    ):
        refusal = west.refusal("CreateDBCluster", DBClusterIdentifier="b", **SHOP | ENGINE | given)
        assert words in refusal.message
    opt_out(west)
    window = {**SHOP, **ENGINE, "BacktrackWindow": 60}
    refusal = west.refusal("CreateDBCluster", DBClusterIdentifier="b", **window)
    assert "Backtrack is not supported" in refusal.message
    second = east.refusal("CreateDBCluster", DBClusterIdentifier="b", **SHOP, **ENGINE)
    assert "one such cluster in each region" in second.message


def test_a_refused_member_leaves_nothing_behind(regions, east, west):
    east("CreateGlobalCluster", **SHOP, **ENGINE)
    regions.refusal = BadUsage("another cluster was faster")
    with pytest.raises(AwsError, match="InvalidGlobalClusterStateFault"):
        east.create("a", **SHOP, DeletionProtection=True)
    source = {"ReplicationSourceIdentifier": arn(EAST, "main")}
    assert west.refusal("CreateDBCluster", DBClusterIdentifier="b", **ENGINE, **source)
    assert [*east.catalog.entries, *west.catalog.entries] == ["main", "main"]
    assert [each.record.name for each in regions.states.values()] == ["shop"]


def test_only_allow_data_loss_makes_a_failover(shop, regions, east, west):
    def change(region, **more):
        to = {"TargetDbClusterIdentifier": arn(region, LONG)}
        return west("FailoverGlobalCluster", **SHOP, **to, **more)["GlobalCluster"]

    assert change(WEST)["Status"] == "switching-over"
    assert change(EAST, AllowDataLoss=True)["FailoverState"] == {
        "Status": "failing-over",
        "FromDbClusterArn": arn(WEST, LONG),
        "ToDbClusterArn": arn(EAST, LONG),
        "IsDataLossAllowed": True,
    }
    regions.refusal = NotNow("it lags")
    for region, more, code in (
        (WEST, {}, "InvalidGlobalClusterStateFault: it lags"),
        (EAST, {}, "InvalidDBClusterStateFault"),
        ("eu-west-1", {}, "DBClusterNotFoundFault"),
        (WEST, {"AllowDataLoss": True, "Switchover": True}, "InvalidParameterCombination"),
    ):
        with pytest.raises(AwsError, match=code):
            change(region, **more)
    assert regions.changes == ["switchover", "failover"]


def test_a_failover_whose_target_was_lost_does_not_block_the_next(shop, west, regions):
    (state,) = regions.states.values()
    state.change, state.to_region = GlobalClusterState.FAILOVER, EAST
    to = {**SHOP, "TargetDbClusterIdentifier": arn(WEST, LONG)}
    assert "is failing-over" in west.refusal("SwitchoverGlobalCluster", **to).message
    west("FailoverGlobalCluster", **to, AllowDataLoss=True)
    assert regions.changes == ["failover"]


def test_the_order_of_taking_it_apart(shop, east, west):
    def remove(given):
        return west("RemoveFromGlobalCluster", **SHOP, DbClusterIdentifier=given)

    deletion = {"DBClusterIdentifier": LONG, "SkipFinalSnapshot": True}
    assert "is not empty" in east.refusal("DeleteGlobalCluster", **SHOP).message
    assert "part of a global cluster" in west.refusal("DeleteDBCluster", **deletion).message
    for given, words in ((arn(EAST, LONG), "writer cluster"), (LONG, "names several")):
        with pytest.raises(AwsError, match=words):
            remove(given)
    remove(arn(WEST, LONG))
    with pytest.raises(AwsError, match="is not found in global cluster"):
        remove(arn(WEST, LONG))
    west("DeleteDBCluster", **deletion)
    remove(LONG)
    west("ModifyGlobalCluster", **SHOP, DeletionProtection=True, NewGlobalClusterIdentifier="Old")
    assert "protected" in east.refusal("DeleteGlobalCluster", GlobalClusterIdentifier="old").message


def test_what_needs_a_writer_is_refused_on_a_secondary(shop, west):
    this = {"DBClusterIdentifier": LONG}
    assert EAST in west.refusal("ModifyDBCluster", **this, MasterUserPassword="a-password").message
    assert "has no writer" in west.refusal("FailoverDBCluster", **this).message
    assert "cannot be stopped" in west.refusal("StopDBCluster", **this).message
    assert "RemoveFromGlobal" in west.refusal("PromoteReadReplicaDBCluster", **this).message
    west("EnableHttpEndpoint", ResourceArn=arn(WEST, LONG))
    for region, words in ((WEST, "Call the Data API in us-east-1"), (EAST, "--region us-east-1")):
        with pytest.raises(AwsError, match=words):
            asyncio.run(target(west.context, arn(region, LONG), "secret", ""))


def test_a_linked_regions_arn_does_not_name_the_local_cluster(shop, west):
    assert (
        "--region us-east-1"
        in west.refusal("DeleteDBCluster", DBClusterIdentifier=arn(EAST, LONG)).message
    )


def test_nor_does_that_of_a_region_linked_by_way_of_a_third(shop, west, tmp_path):
    west.context.peers.by_region = {"eu-west-1": Peer(fleet=tmp_path / "europe", port=None)}
    refusal = west.refusal("ModifyDBCluster", DBClusterIdentifier=arn("eu-west-1", LONG))
    assert "--region eu-west-1" in refusal.message


def test_a_secondarys_group_takes_effect_when_it_is_promoted(east, west):
    mysql, group = {"Engine": "aurora-mysql"}, {"DBClusterParameterGroupName": "g"}
    family = {"DBParameterGroupFamily": "aurora-mysql8.4", "Description": "-"}
    rpo = {"ParameterName": "rds.global_db_rpo", "ParameterValue": "20"}
    east.create("a", **mysql)
    east("CreateGlobalCluster", **SHOP, SourceDBClusterIdentifier="a")
    west("CreateDBClusterParameterGroup", **group, **family)
    west("CreateDBCluster", DBClusterIdentifier="b", **SHOP, **mysql, **group)
    west("ModifyDBClusterParameterGroup", **group, Parameters=[rpo])
    assert west.control.settings == {}
    west("SwitchoverGlobalCluster", **SHOP, TargetDbClusterIdentifier="b")
    assert west.control.settings == {"b": {"rds.global_db_rpo": "20"}}


def test_an_outage_hides_no_member(shop, east, west):
    east.catalog.down = True
    assert east.cluster(LONG)["GlobalClusterIdentifier"] == "shop"
    assert east.refusal("DescribeGlobalClusters").status == 503


def test_without_links_the_list_is_empty_during_an_outage(west):
    west.catalog.links = []
    west.reconcile()
    west.catalog.down = True
    assert west("DescribeGlobalClusters") == {"GlobalClusters": []}


def test_read_replicas_are_no_global_cluster(east, west):
    east.create("a")
    source = {"ReplicationSourceIdentifier": arn(EAST, "a")}
    west("CreateDBCluster", DBClusterIdentifier="b", **ENGINE, **source, PreSignedUrl="http://x")
    assert east.cluster("a")["ReadReplicaIdentifiers"] == [arn(WEST, "b")]
    assert "GlobalClusterIdentifier" not in west.cluster("b")
    assert west("DescribeGlobalClusters")["GlobalClusters"] == []
    refusal = east.refusal("DeleteDBCluster", DBClusterIdentifier="a", SkipFinalSnapshot=True)
    assert "has read replicas" in refusal.message
    promoted = west("PromoteReadReplicaDBCluster", DBClusterIdentifier="b")["DBCluster"]
    assert "ReplicationSourceIdentifier" not in promoted


def test_a_copy_from_another_region_does_not_take_the_local_namesake(east, west):
    east.create("a")
    for rds, cluster in ((east, "a"), (west, "main")):
        rds("CreateDBClusterSnapshot", DBClusterIdentifier=cluster, DBClusterSnapshotIdentifier="s")
    copying = {"TargetDBClusterSnapshotIdentifier": "c", "PreSignedUrl": "http://x"}
    for given in ("s", arn("eu-west-1", "s", "cluster-snapshot")):
        assert west.refusal(
            "CopyDBClusterSnapshot", SourceDBClusterSnapshotIdentifier=given, **copying
        )
    source = arn(EAST, "s", "cluster-snapshot")
    west("CopyDBClusterSnapshot", SourceDBClusterSnapshotIdentifier=source, **copying)
    copy = west.snapshots()["c"]
    assert (copy["Status"], copy["MasterUsername"]) == ("copying", "anna")
    assert copy["SourceDBClusterSnapshotArn"] == source
    west("DeleteDBClusterSnapshot", DBClusterSnapshotIdentifier="c")
    assert list(west.snapshots()) == ["s"]


def test_the_first_clusters_secret_follows_the_fleet_password(west):
    async def foreign(cluster):
        return "of-the-east"

    def password():
        west.reconcile()
        return store.credentials(west.records, west.context.private("main").secret)["password"]

    context = west.context
    context.deployment = replace(context.deployment, password="own", manages_password=True)
    master_user.manage_first_password(context)
    west.control.regions.master_password = foreign
    west.catalog.entries["main"].state.membership.foreign_password = True
    assert password() == "of-the-east"
    west.catalog.entries["main"].state.ClearField("membership")
    assert password() == "own"


def test_metrics_survive_a_restart_and_never_repeat_a_stale_lag(shop, west):
    def values(before, time_s):
        found = global_database.samples(west.context.watched.cluster(LONG), before, now, time_s)
        return {each.name.removeprefix("AuroraGlobalDB"): each.values.total for each in found}

    now = MemberState(
        stage=MemberState.FOLLOWING,
        lag_us=40_000,
        reported_unix_us=100_000_000,
        received_bytes=9000,
        transferred_bytes=500,
        instances=[{"serving": True, "replay_lag_us": 5000}],
    )
    lags = {"ReplicationLag": 45, "RPOLag": 40, "ProgressLag": 40}
    assert values(None, 101) == lags
    earlier = MemberState(received_bytes=8000, transferred_bytes=400)
    assert values(earlier, 101) == {**lags, "DataTransferBytes": 100, "ReplicatedWriteIO": 1}
    restarted = MemberState(received_bytes=10**9, transferred_bytes=10**8)
    assert values(restarted, 101) == {**lags, "DataTransferBytes": 500, "ReplicatedWriteIO": 3}
    assert values(earlier, 200) == {}


def lose_control_plane(rds, monkeypatch):
    async def unreachable(*_, **__):
        raise Unreachable("connection refused")

    monkeypatch.setattr(type(rds.control.regions), "find", unreachable)
    monkeypatch.setattr(type(rds.control), "pending_restart", unreachable)


def test_an_outage_hides_neither_replication_nor_a_pending_reboot(shop, east, west, monkeypatch):
    async def pending_restart(_):
        return ["db-1"]

    monkeypatch.setattr(type(east.control), "pending_restart", pending_restart)
    east.catalog.entries["main"].spec.instances.add(name="db-1")
    clusters = ((east, "main"), (east, LONG), (west, LONG))
    before = [rds.cluster(name) for rds, name in clusters]
    assert before[0]["DBClusterMembers"][0]["DBClusterParameterGroupStatus"] == "pending-reboot"
    lose_control_plane(east, monkeypatch)
    assert [rds.cluster(name) for rds, name in clusters] == before


def test_a_member_is_not_described_in_its_former_role(shop, east, monkeypatch):
    assert east.cluster(LONG)["ReadReplicaIdentifiers"]
    for entry in east.catalog.entries.values():
        if entry.state.HasField("membership"):
            entry.state.membership.primary = False
    lose_control_plane(east, monkeypatch)
    with pytest.raises(AwsError, match="The control plane does not answer"):
        east.cluster(LONG)
