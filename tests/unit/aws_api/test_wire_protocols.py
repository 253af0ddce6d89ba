"""Goal: CloudWatch is answered in the caller's protocol; CBOR and gzip bodies are read safely.

Method: boto3 held to each protocol against a server in this process, and bodies written by hand
for the parser.
"""

from __future__ import annotations

import asyncio
import gzip
import math
from datetime import UTC, datetime

import cbor2
import pytest
from botocore.exceptions import ClientError
from cbor2 import CBORTag

from aws_api.wire.constraints import check
from aws_api.wire.errors import AwsError, InvalidRequest
from aws_api.wire.message import BODY_BYTES, Request
from aws_api.wire.model import service
from aws_api.wire.requests import parse
from aws_api.wire.responses import answer, failure
from tests.support.aws_api.serving import SERVED, Handler, client, serving

PATH = "/service/GraniteServiceVersion20100801/operation/PutMetricData"
MOMENT = datetime(2026, 4, 1, tzinfo=UTC)


def request(body, path=PATH, **headers):
    headers = {"smithy-protocol": "rpc-v2-cbor", **headers}
    return Request(method="POST", path=path, headers=headers, body=body)


def parsed(sent):
    return parse(service("monitoring").speaking(sent), sent).parameters


def metrics(**datum):
    return {"Namespace": "n", "MetricData": [{"MetricName": "m", **datum}]}


@pytest.mark.parametrize(
    ("protocol", "content_type"),
    [
        ("json", "application/x-amz-json-1.0"),
        ("smithy-rpc-v2-cbor", "application/cbor"),
        ("query", "text/xml"),
    ],
)
async def test_results_and_errors_are_the_same_in_each_protocol(
    protocol, content_type, monkeypatch
):
    monkeypatch.setattr("botocore.model.ServiceModel.resolved_protocol", protocol)

    def refusal(made, **parameters):
        with pytest.raises(ClientError) as refused:
            made.describe_alarms(**parameters)
        response = refused.value.response
        assert response["ResponseMetadata"]["HTTPHeaders"]["content-type"] == content_type
        return type(refused.value).__name__, response["Error"]["Code"]

    def calls(url):
        with client("cloudwatch", url) as made, client("cloudwatch", url, secret="x") as other:
            made.meta.events.register("request-created", lambda request, **_: sent.append(request))
            made.put_metric_data(**large)
            handler.result = {"MetricAlarms": [{"Threshold": 1, "StateUpdatedTimestamp": MOMENT}]}
            assert made.describe_alarms()["MetricAlarms"] == handler.result["MetricAlarms"]
            handler.result = AwsError("LimitExceededFault", "too many")
            assert refusal(made) == ("LimitExceededFault", "LimitExceeded")
            assert refusal(made, MaxRecords=0)[1] == "InvalidParameterValue"
            assert refusal(other)[1] == "SignatureDoesNotMatch"

    handler, sent = Handler(), []
    large = {
        "Namespace": "n",
        "MetricData": metrics(Value=0.1, Timestamp=MOMENT)["MetricData"] * 400,
    }
    async with serving(handler) as url:
        await asyncio.to_thread(calls, url)
    assert sent[0].headers["Content-Encoding"] == "gzip"
    assert handler.calls[0][1] == large


def test_cbor_has_indefinite_lengths_and_numbers_of_any_width():
    given = metrics(
        Values=[1, 0.5, 0.1, math.inf], Timestamp=CBORTag(1, 1_775_001_600), Unit=cbor2.undefined
    )
    body = cbor2.dumps(given, indefinite_containers=True, canonical=True)
    found = parsed(request(body.replace(b"Name\x61m", b"Name\x7f\x61m\x61n\xff")))
    assert found == metrics(MetricName="mn", Values=[1, 0.5, 0.1, math.inf], Timestamp=MOMENT)
    assert type(found["MetricData"][0]["Values"][0]) is float


def test_a_cbor_response_has_the_types_that_strict_sdks_expect():
    served = service("monitoring").speaking(request(b""))
    result = {"Datapoints": [{"Sum": 1, "Timestamp": MOMENT}]}
    response = answer(served, "GetMetricStatistics", result, "id")
    assert response.headers["smithy-protocol"] == "rpc-v2-cbor"
    assert b"Sum" + cbor2.dumps(1.0) in response.body
    assert b"Timestamp" + cbor2.dumps(CBORTag(1, MOMENT.timestamp())) in response.body
    assert answer(served, "PutMetricData", {}, "id").body == b""
    error = failure(served, AwsError("InternalServiceFault", "no"), "id")
    assert error.headers["x-amzn-query-error"] == "InternalServiceError;Receiver"
    assert cbor2.loads(error.body)["__type"] == "com.amazonaws.cloudwatch#InternalServiceFault"


VALID = cbor2.dumps(metrics())
GZIP = {"content-encoding": "gzip"}
REFUSED = {
    "SerializationException": [
        request(VALID + b"\0"),
        request(VALID[:-1]),
        request(b"\x81" * 10_000),
        request(b"\xc1" * 10_000 + b"\0"),
        request(b"\x9b" + b"\x7f" * 8),  # a list that claims to be huge
        request(b"\xa2\x61a\0\x61a\0"),  # a repeated key
        request(cbor2.dumps({1: 2})),
        *(request(cbor2.dumps(metrics(Timestamp=CBORTag(1, x)))) for x in ("1", math.nan, 1e30)),
        # Tags that cbor2 knows: big number, shared value, regular expression, string table.
        *(request(cbor2.dumps(CBORTag(*x))) for x in ((2, b"1"), (28, {}), (35, "a"), (256, {}))),
        request(VALID, **GZIP),
        request(gzip.compress(VALID)[:-1], **GZIP),
        request(gzip.compress(VALID) * 2, **GZIP),
        request(VALID, **{"content-encoding": "br"}),
    ],
    "InvalidParameterValue": [
        request(cbor2.dumps(metrics(StorageResolution=1.5))),
        request(cbor2.dumps(metrics(MetricName=b"m"))),
        request(cbor2.dumps(metrics(Value=True))),
        request(cbor2.dumps(metrics(Values=[0] * (1 << 20)))),
    ],
    "ValidationException": [request(cbor2.dumps({b"Namespace": "n"}))],
    "MissingParameter": [request(b"")],
    "UnknownOperationException": [
        request(VALID, path=path) for path in ("/", PATH + "x", PATH.replace("Granite", "Other"))
    ],
    "RequestEntityTooLargeException": [request(gzip.compress(bytes(BODY_BYTES + 1), 1), **GZIP)],
}


@pytest.mark.parametrize(
    ("code", "sent"), [(code, each) for code, requests in REFUSED.items() for each in requests]
)
def test_a_bad_body_is_refused(code, sent):
    with pytest.raises(AwsError) as refused:
        parsed(sent)
    assert refused.value.code == code


def test_a_form_cannot_repeat_a_key_of_a_map():
    entries = "".join(f"&Attributes.entry.{n}.key=a&Attributes.entry.{n}.value=b" for n in (1, 2))
    body = f"Action=CreateTopic&Version=2010-03-31&Name=t{entries}".encode()
    with pytest.raises(AwsError, match="repeats"):
        parse(service("sns"), Request(method="POST", path="/", body=body))


def test_a_word_in_a_pattern_is_ascii_and_a_letter_is_not():
    model = service("iam").model
    check(model.shape_for("tagKeyType"), "größe", "Key")
    with pytest.raises(InvalidRequest):
        check(model.shape_for("userNameType"), "größe", "UserName")


@pytest.mark.parametrize("name", SERVED)
def test_every_pattern_of_a_model_can_be_checked(name):
    """The patterns are Java's. None may fail to compile, and few match a control character."""
    model = service(name).model
    shapes = [
        each for each in map(model.shape_for, model.shape_names) if "pattern" in each.metadata
    ]
    refused = 0
    for shape in shapes:
        try:
            check(shape, "\x01" * max(shape.metadata.get("min", 1), 1), "a")
        except InvalidRequest:
            refused += 1
    assert refused >= len(shapes) // 3
