"""Goal: malformed requests get a well-formed AWS error, reach no handler, and do no harm.

Method: requests of AWS's clients that are unsigned, wrongly signed, altered after signing, or
mutated anywhere but in Content-Length (the server would rightly wait for more); and random lines.
All come from one seed, over real connections. Then the parser alone, which must return a call or
raise AwsError.
"""

from __future__ import annotations

import asyncio
import gzip
import json
from collections.abc import Iterator
from dataclasses import replace
from random import Random
from xml.etree import ElementTree as ET

import cbor2
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from aws_api.wire.errors import AwsError
from aws_api.wire.message import Request, Response
from aws_api.wire.model import service
from aws_api.wire.requests import parse
from aws_api.wire.responses import failure
from tests.support.aws_api.serving import ACCESS_KEY, REGION, SECRET, Handler, client, serving

SEED = 20260401
PARSED = 6000

STATEMENT = {
    "resourceArn": "arn:aws:rds:eu-north-1:111122223333:cluster:prod-app",
    "secretArn": "arn:aws:secretsmanager:eu-north-1:111122223333:secret:x",
    "sql": "SELECT :a",
    "parameters": [{"name": "a", "value": {"arrayValue": {"longValues": [1, 2]}}}],
}
METRIC = {"MetricName": "m", "Values": [1, 2.5], "Timestamp": cbor2.CBORTag(1, 1.5)}
CALLS = {
    "monitoring": Request(
        method="POST",
        path="/service/GraniteServiceVersion20100801/operation/PutMetricData",
        headers={"content-type": "application/cbor", "smithy-protocol": "rpc-v2-cbor"},
        body=cbor2.dumps({"Namespace": "n", "MetricData": [METRIC]}, indefinite_containers=True),
    ),
    "pi": Request(
        method="POST",
        path="/",
        headers={
            "content-encoding": "gzip",
            "x-amz-target": "PerformanceInsightsv20180227.GetResourceMetadata",
        },
        body=gzip.compress(b'{"ServiceType": "RDS", "Identifier": "db-A"}', mtime=0),
    ),
    "sns": Request(
        method="POST",
        path="/",
        body=b"Action=Publish&Version=2010-03-31&Message=m&MessageAttributes.entry.1.Name=a"
        b"&MessageAttributes.entry.1.Value.DataType=Binary"
        b"&MessageAttributes.entry.1.Value.BinaryValue=AAEC",
    ),
    "rds": Request(
        method="POST",
        path="/",
        headers={"content-type": "application/x-www-form-urlencoded; charset=utf-8"},
        body=b"Action=CreateDBCluster&Version=2014-10-31&DBClusterIdentifier=a&Engine=b"
        b"&Tags.Tag.1.Key=k&Tags.Tag.1.Value=%C3%A9&BackupRetentionPeriod=7&StorageEncrypted=true",
    ),
    "rds-data": Request(
        method="POST",
        path="/Execute",
        headers={"content-type": "application/json"},
        body=json.dumps(STATEMENT).encode(),
    ),
    "secretsmanager": Request(
        method="POST",
        path="/",
        headers={
            "content-type": "application/x-amz-json-1.1",
            "x-amz-target": "secretsmanager.CreateSecret",
        },
        body=b'{"Name": "a", "SecretBinary": "AAEC", "Tags": [{"Key": "k", "Value": "v"}]}',
    ),
}


def signed(name: str, secret: str) -> Request:
    request = CALLS[name]
    headers = {**request.headers, "host": "127.0.0.1"}
    made = AWSRequest("POST", f"http://127.0.0.1{request.path}", headers, request.body)
    SigV4Auth(Credentials(ACCESS_KEY, secret), name, REGION).add_auth(made)
    return replace(request, headers={name.lower(): text for name, text in made.headers.items()})


def mutated(text: bytes, chance: Random) -> bytes:
    """A few bytes changed, left out, or put in twice."""
    found = bytearray(text)
    for _ in range(chance.randint(1, 4)):
        at = chance.randrange(len(found) + 1)
        length = chance.choice((0, 1, 1, 9, len(found)))
        found[at : at + length] = chance.choice(
            (b"", chance.randbytes(1), b"%", b".1", b'"', b"[", b"\xff\xfe", found[at : at + 9] * 2)
        )
    return bytes(found)


def written(request: Request) -> tuple[bytes, bytes]:
    """Its first line, and its headers with the length of its body left out."""
    headers = "".join(f"{name}: {text}\r\n" for name, text in request.headers.items())
    return f"{request.method} {request.path} HTTP/1.1".encode(), headers.encode()


def messages(chance: Random, rounds: int) -> Iterator[bytes]:
    """None of them may get in."""
    rightly = {name: signed(name, SECRET) for name in CALLS}
    wrongly = {name: signed(name, "guessed") for name in CALLS}
    for _ in range(rounds):
        name = chance.choice(list(CALLS))
        line, headers = written(rightly[name])
        body = rightly[name].body
        altered = body + b" " if (found := mutated(body, chance)) == body else found
        yield message(line, headers, altered)
        yield message(line, headers.replace(b"authorization:", b"authorisation:"), body)
        line, headers = written(wrongly[name])
        yield message(line, headers, body)
        yield message(line, mutated(headers, chance), mutated(body, chance))
        yield message(mutated(line, chance), headers, body)
        yield chance.randbytes(chance.randint(1, 99)).replace(b"\n", b"") + b"\r\n\r\n"


def message(line: bytes, headers: bytes, body: bytes) -> bytes:
    length = b"Content-Length: %d" % len(body)
    return b"\r\n".join((line, length, headers.rstrip(b"\r\n"), b"", body))


async def answered(host: str, port: int, sent: bytes) -> Response:
    reader, writer = await asyncio.open_connection(host, port)
    try:
        writer.write(sent)
        head = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
        headers = {
            name.lower(): text for name, _, text in (line.partition(": ") for line in head[1:])
        }
        body = await reader.readexactly(int(headers["content-length"]))
        return Response(status=int(head[0].split()[1]), headers=headers, body=body)
    finally:
        writer.close()


def code_of(answer: Response) -> str:
    """The error's code, if the answer is as AWS would write it."""
    assert 400 <= answer.status < 500
    assert {name.lower() for name in answer.headers} >= {"x-amzn-requestid", "content-type"}
    if b"<" in answer.body[:1]:
        code = ET.fromstring(answer.body).findtext("{*}Error/{*}Code")
    elif "smithy-protocol" in answer.headers:
        code = cbor2.loads(answer.body)["__type"]
    else:
        document = json.loads(answer.body)
        code = document.get("__type", answer.headers.get("x-amzn-errortype"))
    assert code
    return code


@pytest.mark.parametrize("rounds", [80, pytest.param(1000, marks=pytest.mark.long)])
async def test_every_bad_request_gets_an_error(rounds: int) -> None:
    handler = Handler()
    async with serving(handler) as url:
        host, port = url.removeprefix("http://").split(":")
        for sent in messages(Random(SEED), rounds):
            answer = await answered(host, int(port), sent)
            assert answer.headers["server"] == "Server"
            assert code_of(answer), sent
        assert not handler.calls
        with client("rds", url) as made:
            await asyncio.to_thread(made.describe_db_clusters)
    assert len(handler.calls) == 1


def test_a_request_is_a_call_or_an_error() -> None:
    chance, refused = Random(SEED), 0
    for name, request in CALLS.items():
        assert parse(service(name).speaking(request), request).parameters
    for _ in range(PARSED):
        name = chance.choice(list(CALLS))
        request = replace(CALLS[name], body=mutated(CALLS[name].body, chance))
        served = service(name).speaking(request)
        try:
            parse(served, request)
        except AwsError as error:
            refused += 1
            answer = failure(served, error, "an-id")
            headers = {name.lower(): text for name, text in answer.headers.items()}
            code_of(replace(answer, headers=headers))
    assert PARSED // 4 < refused < PARSED
