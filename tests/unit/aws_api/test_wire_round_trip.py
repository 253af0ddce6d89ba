"""Goal: the server parses what AWS's SDKs send, and they parse its responses, for every operation.

Method: parameters and results are generated from the shapes. They go through botocore's serializer
and the server's parser, or the server's serializer and botocore's parser, and must be unchanged.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any
from urllib.parse import urlsplit

import pytest
from botocore.awsrequest import (
    HeadersDict,
    create_request_object,
    prepare_request_dict,
)
from botocore.parsers import create_parser
from botocore.serialize import create_serializer
from hypothesis import given, settings
from hypothesis import strategies as st

from aws_api.wire.message import Request
from aws_api.wire.model import Protocol, Service, service
from aws_api.wire.requests import Call, parse
from aws_api.wire.responses import answer
from tests.support.aws_api.generated import parameters, results
from tests.support.aws_api.serving import SERVED, raw_query

LONG = {("iam", "query"), ("logs", "json"), ("monitoring", "json"), ("monitoring", "query")}
"""Large models whose protocols the others cover."""
CALLS = [
    pytest.param(
        replace(served, protocol=Protocol(protocol)),
        operation,
        id=f"{served.name}-{protocol}-{operation}",
        marks=[pytest.mark.long] if (served.name, protocol) in LONG else [],
    )
    for served in map(service, SERVED)
    for protocol in served.model.metadata["protocols"]
    for operation in served.model.operation_names
    if not served.operation(operation).has_event_stream_output
]

few = settings(max_examples=3, derandomize=True, database=None)


def sent(served: Service, operation: str, given_parameters: dict[str, Any]) -> Request:
    """The request that botocore makes."""
    serializer = create_serializer(served.protocol.value)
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
        request = sent(served, operation, meant)
        call = parse(service(served.name).speaking(request), request)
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
        found = create_parser(served.protocol.value).parse(response, model.output_shape)
        metadata = found.pop("ResponseMetadata")
        if told.body:  # botocore's CBOR parser reads no request id without an output shape
            assert metadata["RequestId"] == "an-id"
        assert tidy(found) == tidy(meant)

    comes_through()
