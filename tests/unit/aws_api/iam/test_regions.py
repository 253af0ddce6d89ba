"""Goal: linked fleets are one account, and policies tell their regions apart.

Method: the guarded handlers, on a service whose peer is a second record store.
"""

from __future__ import annotations

import pytest

from aws_api.iam.entities import IamUser
from aws_api.records import FILE
from aws_api.regions.peers import Peer
from tests.support.aws_api.fake_control import FakeRds
from tests.support.aws_api.fake_regions import FakeRegions
from tests.support.aws_api.guarded import Aws
from tests.support.aws_api.policies import allow

PREFIX = "arn:aws:rds:{}:111122223333:"


@pytest.fixture
def east(rds, tmp_path):
    service = FakeRds(tmp_path / "east" / "aws", "us-east-1")
    assert service.records.path.name == FILE
    FakeRegions(rds, service)
    rds.context.peers.by_region = {"us-east-1": Peer(fleet=tmp_path / "east", port=4000)}
    yield Aws(service)
    rds.context.account.close()
    service.records.close()


def test_a_peers_user_is_known_and_hides_a_namesake_with_its_keys(aws, east):
    key, hidden = east.user("anna", allow("rds:*", "*")), aws.user("anna")
    assert aws.allows("rds:DescribeDBClusters", key)
    assert aws.refusal("rds:DescribeDBClusters", hidden).code == "InvalidClientTokenId"


def test_a_new_entity_is_stored_in_the_fleet_whose_url_was_called(aws, east):
    for name, origin in (("anna", "http://127.0.0.1:4000"), ("bert", "http://127.0.0.1:5000")):
        aws.rds.context.identities(origin).create(IamUser, {"UserName": name})
    stored = [[x.name for x in each.rds.records.every(IamUser)] for each in (east, aws)]
    assert stored == [["anna"], ["bert"]]


def test_a_member_is_named_with_its_own_region(aws, east):
    resources = [
        PREFIX.format("") + "global-cluster:shop",
        PREFIX.format("us-east-1") + "cluster:a",
    ]
    key = aws.user("anna", allow("rds:FailoverGlobalCluster", resources))

    def code(given):
        named = {"GlobalClusterIdentifier": "shop", "TargetDbClusterIdentifier": given}
        return aws.refusal("rds:FailoverGlobalCluster", key, **named).code

    assert code(resources[1]) == "GlobalClusterNotFoundFault"
    assert code(PREFIX.format("us-west-2") + "cluster:a") == code("a") == "AccessDenied"


def test_a_right_in_a_linked_region_does_not_reach_the_local_namesake(aws, east):
    theirs = PREFIX.format("us-east-1") + "cluster:main"
    key = aws.user("anna", allow("rds:*", theirs))
    other_partition = theirs.replace(":aws:", ":aws-cn:")
    nested = PREFIX.format("us-west-2") + "cluster:" + theirs
    assert not aws.allows("rds:DescribeDBClusters", key, DBClusterIdentifier=other_partition)
    assert not aws.allows("rds:ListTagsForResource", key, ResourceName=nested)
