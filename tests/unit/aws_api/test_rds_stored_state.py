"""Goal: what the RDS API stores is bounded, and outlasts a lost catalog and other releases' keys.

Method: its handlers and its watch on an in-memory catalog.
"""

from __future__ import annotations

import asyncio
import json

import pytest

from aws_api.rds import reconciler
from aws_api.records import Private, Secret
from aws_api.secrets import store
from aws_api.secrets.service import SecretsManager
from aws_api.wire.errors import AwsError
from boreal.errors import BadUsage, Unreachable
from tests.support.aws_api.fake_control import ENGINE

APP = {"DBClusterIdentifier": "app"}


def stored(rds):
    return rds.records.every(Secret), rds.records.every(Private)


@pytest.mark.parametrize("restarted", [True, False])
def test_only_an_entry_that_vanishes_within_one_watch_counts_as_deleted(rds, restarted):
    rds.create("app")
    rds("CreateDBClusterSnapshot", **APP, DBClusterSnapshotIdentifier="x")
    before = stored(rds)

    async def watch():
        if "app" in rds.catalog.entries:
            yield await rds.catalog.listing()
            del rds.catalog.entries["app"], rds.catalog.entries["snapshot-x"]
            if restarted:
                raise Unreachable("the control plane has ended")
        yield await rds.catalog.listing()
        raise EOFError

    rds.catalog.watch = watch
    with pytest.raises(EOFError):
        asyncio.run(reconciler.watch_catalog(rds.context))
    rds.reconcile()
    assert stored(rds) == (before if restarted else ([], []))


def test_the_secret_of_a_missing_cluster_stays_until_you_delete_it(rds):
    def delete():
        asked = {"SecretId": arn, "ForceDeleteWithoutRecovery": True}
        asyncio.run(SecretsManager(rds.context)("DeleteSecret", asked, None))

    arn = rds.create("app")["MasterUserSecret"]["SecretArn"]
    with pytest.raises(AwsError, match="belongs to"):
        delete()
    rds.records.close()
    entry = rds.catalog.entries.pop("app")
    rds.start()
    rds.reconcile()
    assert store.credentials(rds.records, arn)["username"] == "anna"
    delete()
    rds.catalog.entries["app"] = entry
    assert "MasterUserSecret" not in rds.cluster("app")
    assert not rds.records.every(Secret)


def test_a_refused_cluster_leaves_no_secret(rds):
    async def refuse(_spec):
        raise BadUsage("the port is taken")

    rds.catalog.create = refuse
    with pytest.raises(AwsError, match="taken"):
        rds.create("app")
    assert stored(rds) == ([], [])


def test_unknown_keys_are_ignored_and_preserved(rds):
    rds.create("app")
    rds("CreateDBClusterSnapshot", **APP, DBClusterSnapshotIdentifier="x")
    one = {"DBInstanceIdentifier": "one", "DBInstanceClass": "db.t4g.medium"}
    rds("CreateDBInstance", DBClusterIdentifier="main", **one, **ENGINE)

    def specs():
        entries = rds.catalog.entries
        return [entries["app"].spec, entries["snapshot-x"].spec, entries["main"].spec.instances[0]]

    for spec in specs():
        spec.attributes["aws"] = json.dumps({**json.loads(spec.attributes["aws"]), "later": [1]})
    rds("ModifyDBCluster", **APP, CopyTagsToSnapshot=True)
    assert rds.cluster("app")["CopyTagsToSnapshot"]
    assert [*rds.snapshots(), *rds.instances()] == ["x", "one"]
    documents = [json.loads(spec.attributes["aws"]) for spec in specs()]
    assert [each["later"] for each in documents] == [[1]] * 3
    assert documents[-1]["transition"] == ["creating", rds.now]


def test_tags_have_the_limits_of_aws(rds):
    resource = {"ResourceName": rds.create("app")["DBClusterArn"]}
    rds.catalog.entries["app"].spec.tags["old" * 1000] = "from an earlier release"
    for tag in ({"Key": "k" * 129}, {"Key": "k", "Value": "v" * 257}):
        assert "too long" in rds.refusal("AddTagsToResource", **resource, Tags=[tag]).message
    longest = [{"Key": f"{number:é>128}", "Value": "é" * 256} for number in range(50)]
    assert "50 tags" in rds.refusal("AddTagsToResource", **resource, Tags=longest).message
    rds("RemoveTagsFromResource", **resource, TagKeys=["old" * 1000])
    rds("AddTagsToResource", **resource, Tags=longest)
    assert len(rds("ListTagsForResource", **resource)["TagList"]) == 50


@pytest.mark.parametrize(
    "option",
    [
        {"DBSubnetGroupName": "x" * 256},
        {"KmsKeyId": "x" * 2049},
        {"VpcSecurityGroupIds": ["x" * 256]},
        {"AvailabilityZones": ["x"] * 51},
    ],
)
def test_other_texts_and_lists_are_bounded(rds, option):
    with pytest.raises(AwsError, match=f"{next(iter(option))} has .* at the most"):
        rds.create("app", **option)


def test_staging_labels_are_bounded():
    secret = store.with_value(store.new("r", "s", 0), "v", 0, stages=tuple(map(str, range(19))))
    with pytest.raises(AwsError, match="20 staging labels"):
        store.with_value(secret, "w", 0, stages=("more",))
