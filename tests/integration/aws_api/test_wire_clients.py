"""Goal: AWS's own SDK and CLI work with our server, and meet AWS's own errors there.

Method: boto3 clients and the `aws` command against a real server on a free port of 127.0.0.1.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientSession
from botocore.exceptions import ClientError
from yarl import URL

from aws_api.wire.errors import AwsError
from aws_api.wire.message import BODY_BYTES
from aws_api.wire.signature import Caller
from tests.support.aws_api.serving import ACCESS_KEY, REGION, SECRET, Handler, client, now, serving

CALLS: dict[str, tuple[str, dict[str, Any]]] = {
    "rds": ("describe_db_clusters", {"DBClusterIdentifier": "prod-app"}),
    "rds-data": (
        "execute_statement",
        {
            "resourceArn": "arn:aws:rds:eu-north-1:111122223333:cluster:prod-app",
            "secretArn": "arn:aws:secretsmanager:eu-north-1:111122223333:secret:x",
            "sql": "SELECT :since",
            "parameters": [{"name": "since", "value": {"stringValue": "2026-04-01"}}],
        },
    ),
    "secretsmanager": ("get_secret_value", {"SecretId": "rds!cluster-1"}),
    "sts": ("get_caller_identity", {}),
}
JSON = ("rds-data", "secretsmanager")
each_service = pytest.mark.parametrize("service", CALLS)


async def call(url: str, service: str, **credentials: str) -> Any:
    method, parameters = CALLS[service]
    with client(service, url, **credentials) as made:
        return await asyncio.to_thread(getattr(made, method), **parameters)


async def refusal(url: str, service: str, **credentials: str) -> tuple[str, int]:
    """The error's code and HTTP status."""
    with pytest.raises(ClientError) as refused:
        await call(url, service, **credentials)
    told = refused.value.response
    assert told["ResponseMetadata"]["RequestId"]
    return told["Error"]["Code"], told["ResponseMetadata"]["HTTPStatusCode"]


@each_service
async def test_a_call_reaches_its_handler(service: str) -> None:
    handler = Handler()
    async with serving(handler) as url:
        told = await call(url, service)
    operation, parameters, caller = handler.calls[0]
    assert operation.lower() == CALLS[service][0].replace("_", "")
    assert parameters == CALLS[service][1]
    assert caller == Caller(access_key=ACCESS_KEY, region=REGION, service=service)
    assert told["ResponseMetadata"]["HTTPHeaders"]["server"] == "Server"
    assert told["ResponseMetadata"]["RequestId"]


UPLOAD = {
    "Bucket": "b",
    "Key": "k",
    "Body": bytes(BODY_BYTES + 1),
    "ContentType": "application/json",
}


@pytest.mark.parametrize(
    ("service", "method", "parameters", "variable", "start"),
    [
        ("fis", "list_experiments", {}, "FIS", b"{"),  # rest-json, without a body
        ("fis", "start_experiment", {"experimentTemplateId": "t"}, "FIS", b"{"),
        ("stepfunctions", "list_state_machines", {}, "SFN", b'{"__type"'),  # json
        ("ses", "list_identities", {}, "SES", b"<ErrorResponse"),  # query
        ("sesv2", "get_account", {}, "SESV2", b"{"),  # rest-json, under the same signing name
        ("ec2", "describe_vpcs", {}, "EC2", b"<Response><Errors><Error>"),
        ("route53", "list_hosted_zones", {}, "ROUTE_53", b"<ErrorResponse"),  # rest-xml
        ("s3", "list_buckets", {}, "S3", b"<Error>"),
        ("s3", "put_object", UPLOAD, "S3", b"<Error>"),
        ("eventbridgev2", "list_event_buses", {}, "EVENTBRIDGEV2", b"\xa2"),  # CBOR
    ],
)
async def test_another_service_is_refused_in_its_own_protocol(
    service: str, method: str, parameters: dict[str, Any], variable: str, start: bytes
) -> None:
    """botocore accepts any form of an XML error. Other SDKs do not, so the form is checked too."""
    bodies = []
    async with serving(Handler()) as url:
        with client(service, url) as made:
            made.meta.events.register(
                "after-call", lambda http_response, **_: bodies.append(http_response.content)
            )
            with pytest.raises(ClientError) as refused:
                await asyncio.to_thread(getattr(made, method), **parameters)
    error, metadata = (refused.value.response[key] for key in ("Error", "ResponseMetadata"))
    assert (error["Code"], metadata["HTTPStatusCode"]) == ("UnsupportedOperation", 400)
    assert error["Message"].startswith(
        f"Boreal does not serve {made.meta.service_model.signing_name}."
    )
    assert f"AWS_ENDPOINT_URL_{variable}" in re.findall(r"\w+", error["Message"])
    assert metadata["RequestId"]
    assert bodies[0].startswith(start)


async def test_an_answer_has_the_types_of_boto3() -> None:
    created = datetime(2026, 4, 1, 12, 30, tzinfo=UTC)
    cluster = {
        "DBClusterIdentifier": "a <b> & \r\n c",
        "ClusterCreateTime": created,
        "Port": 5432,
        "DeletionProtection": False,
        "AvailabilityZones": ["a", "b"],
        "DBClusterMembers": [],
    }
    async with serving(Handler(result={"DBClusters": [cluster], "Marker": None})) as url:
        told = await call(url, "rds")
    assert told["DBClusters"] == [cluster]
    assert "Marker" not in told


async def test_text_that_xml_cannot_carry_breaks_nothing() -> None:
    clusters = [{"DBClusterIdentifier": "a\0b\ud800\uffffc"}]
    async with serving(Handler(result={"DBClusters": clusters})) as url:
        told = await call(url, "rds")
    assert told["DBClusters"] == [{"DBClusterIdentifier": "a\ufffdb\ufffd\ufffdc"}]


@pytest.mark.parametrize(
    ("service", "shape", "code", "status"),
    [
        ("rds", "DBClusterNotFoundFault", "DBClusterNotFoundFault", 404),
        ("rds", "DBInstanceNotFoundFault", "DBInstanceNotFound", 404),
        ("rds-data", "DatabaseErrorException", "DatabaseErrorException", 400),
        ("secretsmanager", "ResourceNotFoundException", "ResourceNotFoundException", 400),
        ("sts", "ExpiredTokenException", "ExpiredTokenException", 400),
    ],
)
async def test_an_error_arrives_as_its_own_class(
    service: str, shape: str, code: str, status: int
) -> None:
    method, parameters = CALLS[service]
    async with serving(Handler(result=AwsError(shape, "so <it> is"))) as url:
        with client(service, url) as made, pytest.raises(getattr(made.exceptions, shape)) as raised:
            await asyncio.to_thread(getattr(made, method), **parameters)
    error = raised.value.response["Error"]
    assert (error["Code"], error["Message"]) == (code, "so <it> is")
    assert raised.value.response["ResponseMetadata"]["HTTPStatusCode"] == status


async def test_an_error_has_its_further_members() -> None:
    late = AwsError("StatementTimeoutException", "too slow", members={"dbConnectionId": 7})
    async with serving(Handler(result=late)) as url:
        with pytest.raises(ClientError) as raised:
            await call(url, "rds-data")
    assert raised.value.response["dbConnectionId"] == 7


@each_service
@pytest.mark.parametrize(
    "fault", [RuntimeError("/etc/inside"), AwsError("X", "x", members={"y": 1})]
)
async def test_an_internal_error_discloses_nothing(
    service: str, fault: Exception, capsys: pytest.CaptureFixture[str]
) -> None:
    async with serving(Handler(result=fault)) as url:
        with pytest.raises(ClientError) as raised:
            await call(url, service)
    told = raised.value.response
    # After 500 the SDK would repeat a statement that may have been committed.
    may_have_committed = service == "rds-data" and not isinstance(fault, AwsError)
    assert (told["Error"]["Code"], told["ResponseMetadata"]["HTTPStatusCode"]) == (
        ("DatabaseErrorException", 400) if may_have_committed else ("InternalFailure", 500)
    )
    assert "inside" not in str(told)
    logged = json.loads(capsys.readouterr().err.splitlines()[-1])
    assert logged["request_id"] == told["ResponseMetadata"]["RequestId"]


async def test_an_answer_that_does_not_fit_the_model_is_a_fault_of_ours() -> None:
    async with serving(Handler(result={"DBCluster": []})) as url:
        assert await refusal(url, "rds") == ("InternalFailure", 500)


@each_service
async def test_only_who_has_the_secret_gets_in(service: str) -> None:
    handler = Handler()
    async with serving(handler) as url:
        wrong = await refusal(url, service, secret="guessed")
        unknown = await refusal(url, service, access_key="AKIDOTHER")
    assert not handler.calls
    if service in JSON:
        assert wrong == ("InvalidSignatureException", 403)
        assert unknown == ("UnrecognizedClientException", 403)
    else:
        assert wrong == ("SignatureDoesNotMatch", 403)
        assert unknown == ("InvalidClientTokenId", 403)


@each_service
@pytest.mark.parametrize("minutes", [-6, 6])
async def test_a_signature_is_good_for_five_minutes(service: str, minutes: int) -> None:
    handler = Handler()
    async with serving(handler, lambda: now() + timedelta(minutes=minutes)) as url:
        with pytest.raises(ClientError, match=r"Signature (expired|not yet current): "):
            await call(url, service)
    assert not handler.calls


@each_service
async def test_a_body_that_was_altered_on_the_way_is_refused(service: str) -> None:
    def alter(request: Any, **_: object) -> None:
        body = request.body
        request.body = body[:-1] + ("\n" if isinstance(body, str) else b"\n")

    handler = Handler()
    method, parameters = CALLS[service]
    async with serving(handler) as url:
        with client(service, url) as made:
            made.meta.events.register("before-send.*", alter)
            with pytest.raises(ClientError, match="signature we calculated does not match"):
                await asyncio.to_thread(getattr(made, method), **parameters)
    assert not handler.calls


async def test_a_body_that_is_too_large_is_refused() -> None:
    handler = Handler()
    async with serving(handler) as url:
        with client("rds-data", url) as made, pytest.raises(ClientError) as raised:
            await asyncio.to_thread(
                made.execute_statement, resourceArn="r", secretArn="s", sql="x" * BODY_BYTES
            )
    assert raised.value.response["Error"]["Code"] == "RequestEntityTooLargeException"
    assert not handler.calls


async def fetch(url: str, method: str) -> tuple[int, str]:
    """As a browser does, with nothing but the URL."""
    async with ClientSession() as session, session.request(method, URL(url, encoded=True)) as told:
        return told.status, await told.text()


@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_a_presigned_url_is_a_call(method: str) -> None:
    handler = Handler()
    parameters = {"DBClusterIdentifier": "é + &=", "Filters": [{"Name": "x", "Values": ["a", "b"]}]}
    async with serving(handler) as url:
        with client("rds", url) as made:
            presigned = made.generate_presigned_url(
                "describe_db_clusters", Params=parameters, HttpMethod=method
            )
        status, _ = await fetch(presigned, method)
        assert (status, len(handler.calls)) == (200, 1)
        assert handler.calls[0][1] == parameters
        status, told = await fetch(presigned.replace("Name=x", "Name=y"), method)
    assert status == 403
    assert "<Code>SignatureDoesNotMatch</Code>" in told
    assert len(handler.calls) == 1


@pytest.mark.parametrize(("minutes", "status"), [(59, 200), (61, 400), (-6, 403)])
async def test_a_presigned_url_is_good_for_as_long_as_it_says(minutes: int, status: int) -> None:
    async with serving(Handler(), lambda: now() + timedelta(minutes=minutes)) as url:
        with client("sts", url) as made:
            presigned = made.generate_presigned_url("get_caller_identity", ExpiresIn=3600)
        found, told = await fetch(presigned, "POST")
    assert found == status
    assert ("<Code>RequestExpired</Code>" in told) == (status == 400)


async def test_the_command_line_works() -> None:
    created = datetime(2026, 4, 1, tzinfo=UTC)
    cluster = {"DBClusterIdentifier": "prod-app", "ClusterCreateTime": created}
    handler = Handler(result={"DBClusters": [cluster]})
    async with serving(handler) as url:
        aws = await asyncio.create_subprocess_exec(
            Path(sys.executable).with_name("aws"),
            *("rds", "describe-db-clusters", "--output", "json"),
            stdout=asyncio.subprocess.PIPE,
            env={
                "PATH": os.environ["PATH"],
                "AWS_ENDPOINT_URL": url,
                "AWS_ACCESS_KEY_ID": ACCESS_KEY,
                "AWS_SECRET_ACCESS_KEY": SECRET,
                "AWS_REGION": REGION,
                "AWS_DEFAULT_REGION": REGION,
                "AWS_CONFIG_FILE": os.devnull,
                "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
                "AWS_EC2_METADATA_DISABLED": "true",
            },
        )
        told, _ = await aws.communicate()
    assert aws.returncode == 0
    assert json.loads(told)["DBClusters"] == [
        {"DBClusterIdentifier": "prod-app", "ClusterCreateTime": "2026-04-01T00:00:00Z"}
    ]
