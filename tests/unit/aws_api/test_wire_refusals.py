"""Goal: a request that violates the service model is refused, with the parameter's name.

Method: one raw request for each violation in each protocol, and names on which the models'
unmodified patterns would backtrack for hours.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress

import pytest

from aws_api.wire.constraints import check
from aws_api.wire.errors import AwsError, InvalidRequest
from aws_api.wire.message import Request
from aws_api.wire.model import service
from aws_api.wire.requests import Call, parse

VERSION = "Version=2014-10-31"


def form(body: str) -> Call:
    return parse(service("rds"), Request(method="POST", path="/", body=body.encode()))


def secret(operation: str, document: object) -> Call:
    body = document if isinstance(document, bytes) else json.dumps(document).encode()
    headers = {"x-amz-target": f"secretsmanager.{operation}"}
    return parse(
        service("secretsmanager"), Request(method="POST", path="/", headers=headers, body=body)
    )


def data(path: str, document: object) -> Call:
    body = json.dumps(document).encode()
    return parse(service("rds-data"), Request(method="POST", path=path, body=body))


@pytest.mark.parametrize(
    ("body", "code", "named"),
    [
        ("", "MissingAction", "Action"),
        ("Action=Describe&" + VERSION, "InvalidAction", "Describe"),
        ("Action=DescribeDBClusters&Version=2009-01-01", "InvalidAction", "2009-01-01"),
        ("Action=DescribeDBClusters", "InvalidAction", "NO_VERSION_SPECIFIED"),
        (f"Action=DeleteDBCluster&{VERSION}", "MissingParameter", "DBClusterIdentifier"),
        (
            f"Action=DescribeDBClusters&{VERSION}&Filters.Filter.1.Name=x",
            "MissingParameter",
            "Filters.Filter.1.Values",
        ),
        (f"Action=DescribeDBClusters&{VERSION}&Colour=red", "InvalidQueryParameter", "Colour"),
        (
            f"Action=DescribeDBClusters&{VERSION}&Filters.Filter.x.Name=x",
            "InvalidQueryParameter",
            "Filters.Filter.x",
        ),
        (
            f"Action=DescribeDBClusters&{VERSION}&Filters.Other.1.Name=x",
            "InvalidQueryParameter",
            "Filters.Other",
        ),
        (f"Action=DescribeDBClusters&{VERSION}&MaxRecords=ten", "InvalidParameterValue", "MaxRec"),
        (
            f"Action=DescribeDBClusters&{VERSION}&MaxRecords=99999999999",
            "InvalidParameterValue",
            "MaxRecords",
        ),
        (
            f"Action=DescribeDBClusters&{VERSION}&IncludeShared=yes",
            "InvalidParameterValue",
            "IncludeShared",
        ),
        (f"Action=DescribeEvents&{VERSION}&StartTime=noon", "InvalidParameterValue", "StartTime"),
        (f"Action=DescribeEvents&{VERSION}&SourceType=cat", "InvalidParameterValue", "SourceType"),
        (f"Action=DescribeEvents&{VERSION}&SourceType.1=a", "InvalidParameterValue", "SourceType"),
        (
            f"Action=DescribeGlobalClusters&{VERSION}&GlobalClusterIdentifier=1",
            "InvalidParameterValue",
            "GlobalClusterIdentifier",
        ),
        (f"Action=DescribeDBClusters&{VERSION}&Marker=a&Marker=b", "MalformedQueryString", "Mark"),
        (
            f"Action=DescribeDBClusters&{VERSION}&Filters.Filter.1.Name=x&Filters.member.1.Name=x",
            "MalformedQueryString",
            "Filters",
        ),
        (f"Action=DescribeDBClusters&{VERSION}&Marker=%FF", "MalformedQueryString", "UTF-8"),
        (f"Action=X&{VERSION}&{'a.' * 99999}=1", "InvalidAction", "X"),
    ],
)
def test_forms(body: str, code: str, named: str) -> None:
    with pytest.raises(AwsError, match=re.escape(named)) as refused:
        form(body)
    assert (refused.value.code, refused.value.status) == (code, 400)


def test_lists_in_forms_may_have_either_name() -> None:
    calls = [
        form(f"Action=RemoveTagsFromResource&{VERSION}&ResourceName=x&{keys}")
        for keys in (
            "TagKeys.member.2=b&TagKeys.member.1=a",
            "TagKeys.member.1=a&TagKeys.member.2=b",
        )
    ]
    assert (
        calls[0].parameters == calls[1].parameters == {"ResourceName": "x", "TagKeys": ["a", "b"]}
    )
    by_model = f"Action=CreateDBCluster&{VERSION}&DBClusterIdentifier=a&Engine=b"
    zones = [
        form(f"{by_model}&AvailabilityZones.{name}.1=a").parameters["AvailabilityZones"]
        for name in ("AvailabilityZone", "member")
    ]
    assert zones == [["a"], ["a"]]


@pytest.mark.parametrize(
    ("operation", "document", "code", "named"),
    [
        ("GetSecret", {}, "UnknownOperationException", "GetSecret"),
        ("GetSecretValue", {}, "ValidationException", "SecretId"),
        ("GetSecretValue", {"SecretId": None}, "ValidationException", "SecretId"),
        ("GetSecretValue", {"SecretId": ""}, "ValidationException", "SecretId"),
        ("GetSecretValue", {"SecretId": "x" * 2049}, "ValidationException", "2048"),
        ("GetSecretValue", {"SecretId": 1}, "ValidationException", "SecretId"),
        ("GetSecretValue", {"SecretId": "\ud800"}, "ValidationException", "SecretId"),
        ("GetSecretValue", {"SecretId": "a", "Colour": 1}, "ValidationException", "Colour"),
        ("GetSecretValue", [], "ValidationException", "structure"),
        ("GetSecretValue", b"{", "SerializationException", "JSON"),
        ("GetSecretValue", b'{"SecretId": NaN}', "SerializationException", "JSON"),
        ("GetSecretValue", b"[" * 100_000, "SerializationException", "JSON"),
        ("ListSecrets", {"MaxResults": 0}, "ValidationException", "MaxResults"),
        ("ListSecrets", {"MaxResults": True}, "ValidationException", "MaxResults"),
        ("ListSecrets", {"Filters": [{"Key": "x"}]}, "ValidationException", "Filters[0].Key"),
        ("CreateSecret", {"Name": "a", "SecretBinary": "?"}, "ValidationException", "SecretBinary"),
    ],
)
def test_documents(operation: str, document: object, code: str, named: str) -> None:
    with pytest.raises(AwsError, match=re.escape(named)) as refused:
        secret(operation, document)
    assert refused.value.code == code


STATEMENT = {"resourceArn": "r" * 11, "secretArn": "s" * 11, "sql": "SELECT 1"}


@pytest.mark.parametrize(
    ("path", "more", "code", "named"),
    [
        ("/Evaluate", {}, "UnknownOperationException", "/Evaluate"),
        ("/Execute", {"sql": None}, "BadRequestException", "sql"),
        ("/Execute", {"parameters": [{"value": {}}]}, "BadRequestException", "parameters[0].value"),
        (
            "/Execute",
            {"parameters": [{"value": {"isNull": True, "longValue": 1}}]},
            "BadRequestException",
            "parameters[0].value",
        ),
        (
            "/Execute",
            {"parameters": [{"value": {"longValue": 1 << 63}}]},
            "BadRequestException",
            "parameters[0].value.longValue",
        ),
    ],
)
def test_paths_and_documents(path: str, more: dict[str, object], code: str, named: str) -> None:
    with pytest.raises(AwsError, match=re.escape(named)) as refused:
        data(path, STATEMENT | more)
    assert refused.value.code == code


def test_a_whole_number_is_a_double_where_one_is_due() -> None:
    sent = STATEMENT | {"parameters": [{"value": {"doubleValue": 1}}]}
    value = data("/Execute", sent).parameters["parameters"][0]["value"]["doubleValue"]
    assert type(value) is float


def test_a_password_is_not_repeated() -> None:
    with pytest.raises(AwsError) as refused:
        secret("CreateSecret", {"Name": "a", "SecretString": ["hunter2"]})
    assert "hunter2" not in str(refused.value)


@pytest.mark.parametrize("name", ["rds", "rds-data", "secretsmanager", "sts"])
def test_no_pattern_of_a_model_searches_for_long(name: str) -> None:
    """The limit of time is pytest's own: such a search does not end."""
    model = service(name).model
    for shape in map(model.shape_for, model.shape_names):
        if "pattern" in shape.metadata:
            for text in ("a" * 60 + "\0", "1" * 60 + "\0", "a-" * 30 + "\0", "arn:" + "a" * 60):
                with suppress(InvalidRequest):
                    check(shape, text, "x")


@pytest.mark.parametrize("size", [0, -1, 101])
@pytest.mark.parametrize(
    "operation", ["ListSecrets", "BatchGetSecretValue", "ListSecretVersionIds"]
)
def test_a_page_of_secrets_has_a_bounded_size(operation: str, size: int) -> None:
    with pytest.raises(AwsError, match="MaxResults"):
        secret(operation, {"MaxResults": size})
