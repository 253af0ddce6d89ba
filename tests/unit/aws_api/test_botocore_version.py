"""Goal: with an older botocore, only a call that its models lack is refused, with the remedy.

Method: the installed models, with names that they lack. tests/packaging has a really old botocore.
"""

from importlib.metadata import version

import pytest

from aws_api.wire import botocore_version, responses
from aws_api.wire.errors import AwsError
from aws_api.wire.message import Request
from aws_api.wire.model import service
from aws_api.wire.requests import parse
from boreal.errors import Internal

RESULT = {"DBClusters": [{"DBClusterIdentifier": "main", "NewerMember": True}]}


def test_the_complete_version_is_the_pinned_one():
    assert version("botocore") == botocore_version.COMPLETE


@pytest.mark.parametrize("is_older", [False, True])
@pytest.mark.parametrize("action", ["NewerCall", "DescribeDBClusters&NewerParameter=1"])
def test_a_refusal_has_the_remedy_only_if_it_can_help(monkeypatch, action, is_older):
    monkeypatch.setattr(botocore_version, "IS_OLDER", is_older)
    request = Request(method="POST", path="/", body=f"Version=2014-10-31&Action={action}".encode())
    with pytest.raises(AwsError, match="Newer") as refused:
        parse(service("rds"), request)
    assert ("upgrade botocore" in refused.value.message) == is_older


def test_only_an_older_model_may_lack_a_member_of_a_result(monkeypatch):
    with pytest.raises(Internal, match="NewerMember"):
        responses.answer(service("rds"), "DescribeDBClusters", RESULT, "id")
    monkeypatch.setattr(botocore_version, "IS_OLDER", True)
    body = responses.answer(service("rds"), "DescribeDBClusters", RESULT, "id").body
    assert b">main<" in body
    assert b"NewerMember" not in body
