"""Goal: what AWS's SDKs write we read, and what we write they read, for all that a model has.

Method: for each operation of the four services, and a few of others that use rarer parts of the
protocols, parameters and results are generated from its shapes; they go through botocore's
serializer and our reader, or our writer and botocore's parser, and come out as they went in.
"""

from __future__ import annotations

from typing import Any
from urllib.parse import urlsplit

import pytest
from botocore.awsrequest import (
    HeadersDict,
    create_request_object,
    prepare_request_dict,
)
from botocore.model import ServiceModel
from botocore.parsers import create_parser
from botocore.serialize import create_serializer
from hypothesis import given, settings
from hypothesis import strategies as st

from aws_api.wire.message import Request
from aws_api.wire.model import Protocol, Service, service
from aws_api.wire.requests import Call, parse
from aws_api.wire.responses import answer
from tests.aws_api.generated import parameters, results
from tests.aws_api.serving import raw_query

SERVED = ("rds", "rds-data", "secretsmanager", "sts")
RARER = {
    "sdb": ("PutAttributes", "DeleteAttributes", "Select"),  # lists that are flattened
    "sns": ("Subscribe", "GetTopicAttributes"),  # maps in forms
    "lambda": ("AddPermission", "ListDurableExecutionsByFunction"),  # paths and query strings
    "iot": ("CreateTopicRule",),  # a header, and one member as the whole body
    "glacier": ("CreateVault",),  # headers in the answer
}
PARTS: dict[str, Any] = {
    "Path": {"shape": "Text", "location": "uri"},
    "Listed": {"shape": "Texts", "location": "header", "locationName": "X-Listed"},
    "Prefixed": {"shape": "TextByText", "location": "headers", "locationName": "X-More-"},
    "Others": {"shape": "TextByText", "location": "querystring"},
    "Body": {"shape": "Bytes"},
}
RAREST = Service(
    name="rarest",
    protocol=Protocol.REST_JSON,
    model=ServiceModel(
        {
            "metadata": {"protocol": "rest-json", "apiVersion": "1"},
            "operations": {
                "Put": {
                    "http": {"method": "PUT", "requestUri": "/all/{Path+}/of?it"},
                    "input": {"shape": "Parts"},
                }
            },
            "shapes": {
                "Parts": {"type": "structure", "members": PARTS, "required": ["Path"]},
                "Text": {"type": "string"},
                "Texts": {"type": "list", "member": {"shape": "Text"}},
                "TextByText": {
                    "type": "map",
                    "key": {"shape": "Text"},
                    "value": {"shape": "Text"},
                },
                "Bytes": {"type": "blob"},
            },
        },
        "rarest",
    ),
)
"""What is in the protocol, but in few services."""

CALLS = [
    pytest.param(served, operation, id=f"{served.name}-{operation}")
    for served, operations in [
        *((service(name), service(name).model.operation_names) for name in SERVED),
        *((service(name), operations) for name, operations in RARER.items()),
    ]
    for operation in operations
]

few = settings(max_examples=3, derandomize=True, database=None)


def sent(served: Service, operation: str, given_parameters: dict[str, Any]) -> Request:
    """The request that botocore makes."""
    serializer = create_serializer(served.model.protocol)
    told = serializer.serialize_to_request(
        given_parameters, served.model.operation_model(operation)
    )
    prepare_request_dict(told, "http://127.0.0.1")
    prepared = create_request_object(told).prepare()
    url = urlsplit(prepared.url)
    body = prepared.body or b""
    return Request(
        method=prepared.method,
        path=url.path,
        query=raw_query(prepared.url),
        headers={name.lower(): str(value) for name, value in prepared.headers.items()},
        body=body.encode() if isinstance(body, str) else body,
    )


def tidy(value: Any) -> Any:
    """Without empty lists, maps and structures: in forms and XML they are as if absent."""
    if isinstance(value, dict):
        kept = {key: tidy(item) for key, item in value.items()}
        return {key: item for key, item in kept.items() if item not in ([], {})}
    return [tidy(item) for item in value] if isinstance(value, list) else value


@pytest.mark.parametrize(("served", "operation"), CALLS)
def test_requests_arrive_as_they_were_meant(served: Service, operation: str) -> None:
    shape = served.model.operation_model(operation).input_shape

    @few
    @given(parameters(shape) if shape else st.just({}))
    def comes_through(meant: dict[str, Any]) -> None:
        call = parse(served, sent(served, operation, meant))
        assert call == Call(operation=operation, parameters=meant)

    comes_through()


@pytest.mark.parametrize(("served", "operation"), CALLS)
def test_answers_arrive_as_they_were_meant(served: Service, operation: str) -> None:
    model = served.model.operation_model(operation)

    @few
    @given(results(model.output_shape) if model.output_shape else st.just({}))
    def comes_through(meant: dict[str, Any]) -> None:
        told = answer(served, operation, meant, "an-id")
        response = {
            "status_code": told.status,
            "headers": HeadersDict(told.headers),
            "body": told.body,
        }
        found = create_parser(served.model.protocol).parse(response, model.output_shape)
        assert found.pop("ResponseMetadata")["RequestId"] == "an-id"
        assert tidy(found) == tidy(meant)

    comes_through()


def test_a_request_may_have_parameters_in_all_of_its_parts() -> None:
    meant = {
        "Path": "a/b c+d",
        "Listed": ["plain", "with, comma", 'with "quotes"'],
        "Prefixed": {"one": "1", "two": "2"},
        "Others": {"x": "y z", "w": "&"},
        "Body": b"\0\xff",
    }
    assert parse(RAREST, sent(RAREST, "Put", meant)).parameters == meant
