"""Goal: a client that deletes or adds entries between two pages gets every other entry once.

Method: the pager on random changes, and a clean-up through the handlers of RDS and IAM.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from aws_api import paging
from aws_api.rds import pages, service
from aws_api.wire import model
from aws_api.wire.errors import AwsError
from tests.support.aws_api.guarded import aws

__all__ = ["aws"]

NAMES = st.sets(st.text("abé", max_size=3))


@given(NAMES, st.integers(1, 4), st.booleans(), st.data())
def test_entries_that_stay_are_listed_once_and_in_order(first, most, descending, data):
    present, stayed, listed, token = set(first), set(first), [], None
    while True:
        shown, token = paging.page(
            present, lambda name: (name,), token, most, "Bad", descending=descending
        )
        listed += shown
        if token is None:
            break
        present = (present - data.draw(NAMES)) | data.draw(NAMES)
        stayed &= present
    assert [x for x in listed if x in stayed] == sorted(stayed, reverse=descending)


@pytest.mark.parametrize("descending", [False, True])
def test_entries_with_equal_keys_keep_their_order(descending):
    arguments = (2, "Bad")
    first, token = paging.page("cab", paging.as_given, None, *arguments, descending=descending)
    rest = paging.page("cab", paging.as_given, token, *arguments, descending=descending)
    assert (first, rest) == (["c", "a"], (["b"], None))


@pytest.mark.parametrize(
    "token", ["x", "20", "é", "Mw==", "W251bGxd", "WzFd", "W1tb" * 50_000], ids=range(7)
)
def test_a_token_of_another_list_is_refused(token):
    with pytest.raises(AwsError, match="token is invalid"):
        paging.page("ab", lambda name: (name,), token, 1, "Bad")


def test_every_paginated_list_of_rds_is_sorted_by_members_that_it_has():
    rds = model.service("rds").model
    for operation in map(rds.operation_model, service.HANDLERS):
        members = operation.output_shape.members if operation.output_shape else {}
        for name, shape in members.items():
            if "Marker" in members and shape.type_name == "list":
                assert all(pages.SORT_KEYS[name](dict.fromkeys(shape.member.members, "x"))), name


def test_a_clean_up_of_parameter_groups_leaves_none(rds):
    for number in range(47):
        rds(
            "CreateDBClusterParameterGroup",
            DBClusterParameterGroupName=f"pr-{number}",
            DBParameterGroupFamily="aurora-postgresql16",
            Description="-",
        )

    def own(page):
        names = (each["DBClusterParameterGroupName"] for each in page["DBClusterParameterGroups"])
        return [name for name in names if name.startswith("pr-")]

    page = {"Marker": ""}
    while "Marker" in page:
        page = rds("DescribeDBClusterParameterGroups", MaxRecords=20, Marker=page["Marker"])
        for name in own(page):
            rds("DeleteDBClusterParameterGroup", DBClusterParameterGroupName=name)
    assert own(rds("DescribeDBClusterParameterGroups")) == []


def test_a_clean_up_of_users_leaves_none(aws):
    for name in ("anna", "Bea", "carl", "Dora", "emil"):
        aws("iam:CreateUser", UserName=name)
    marker, is_truncated = {}, True
    while is_truncated:
        page = aws("iam:ListUsers", MaxItems=2, **marker)
        for user in page["Users"]:
            aws("iam:DeleteUser", UserName=user["UserName"])
        marker, is_truncated = {"Marker": page.get("Marker")}, page["IsTruncated"]
    assert aws("iam:ListUsers")["Users"] == []
