"""Goal: a request is accepted only if it is exactly the one that was signed.

Method: AWS's published example; then requests signed by botocore, each altered in one way.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from hashlib import sha256

import pytest
from botocore.auth import SigV4Auth, SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from aws_api.wire.errors import AwsError
from aws_api.wire.message import Request
from aws_api.wire.signature import Caller, verify
from tests.support.aws_api.serving import ACCESS_KEY, REGION, SECRET, now, raw_query

SECRETS = {ACCESS_KEY: SECRET}.get
FORM = "application/x-www-form-urlencoded; charset=utf-8"
EXAMPLE = Request(
    method="GET",
    path="/",
    query=(("Action", "ListUsers"), ("Version", "2010-05-08")),
    headers={
        "content-type": FORM,
        "host": "iam.amazonaws.com",
        "x-amz-date": "20150830T123600Z",
        "authorization": "AWS4-HMAC-SHA256 "
        "Credential=AKIDEXAMPLE/20150830/us-east-1/iam/aws4_request, "
        "SignedHeaders=content-type;host;x-amz-date, "
        "Signature=5d672d79c15b13162d9279b0855cfba6789a8edb4c82c400e06b5924a6f2b5d7",
    },
)
"""From the AWS General Reference, "Signature Version 4 signing process"."""


def test_the_published_example_is_right() -> None:
    at = datetime(2015, 8, 30, 12, 36, tzinfo=UTC)
    caller = verify(EXAMPLE, SECRETS, at)
    assert caller == Caller(access_key="AKIDEXAMPLE", region="us-east-1", service="iam")


def signed(*, headers: dict[str, str] | None = None, presigned: bool = False) -> Request:
    """A request as botocore signs it."""
    body = b"" if presigned else b"Action=DescribeDBClusters&Version=2014-10-31"
    made = AWSRequest(
        method="POST",
        url="http://127.0.0.1:80/a%20b?x=1%202&y=",
        data=body,
        headers={"Host": "127.0.0.1", "X-Amz-Meta": "a   b", **(headers or {})},
    )
    signer = SigV4QueryAuth if presigned else SigV4Auth
    signer(Credentials(ACCESS_KEY, SECRET), "rds", REGION).add_auth(made)
    return Request(
        method="POST",
        path="/a%20b",
        query=raw_query(made.url),
        headers={name.lower(): value for name, value in made.headers.items()},
        body=body,
    )


def refusal(request: Request, at: datetime | None = None) -> str:
    with pytest.raises(AwsError) as refused:
        verify(request, SECRETS, at or now())
    return refused.value.code


def with_header(request: Request, name: str, value: str) -> Request:
    return replace(request, headers={**request.headers, name: value})


@pytest.mark.parametrize("presigned", [False, True])
def test_what_botocore_signs_is_right(presigned: bool) -> None:
    caller = verify(signed(presigned=presigned), SECRETS, now())
    assert caller == Caller(access_key=ACCESS_KEY, region=REGION, service="rds")


def test_headers_that_were_not_signed_may_change() -> None:
    verify(with_header(signed(), "x-forwarded-for", "127.0.0.2"), SECRETS, now())


def test_https_own_date_will_do() -> None:
    request = signed(headers={"Date": "any; it is replaced"})
    assert "x-amz-date" not in request.headers
    verify(request, SECRETS, now())


ALTERATIONS: dict[str, Callable[[Request], Request]] = {
    "method": lambda request: replace(request, method="PUT"),
    "path": lambda request: replace(request, path="/a%20c"),
    "query": lambda request: replace(request, query=(*request.query, ("z", ""))),
    "a name that comes twice": lambda request: replace(request, query=(*request.query, ("x", "0"))),
    "body": lambda request: replace(request, body=request.body + b"&"),
    "host": lambda request: with_header(request, "host", "127.0.0.2"),
    "a signed header": lambda request: with_header(request, "x-amz-meta", "c"),
    "one more x-amz- header": lambda request: with_header(request, "x-amz-target", "x.Delete"),
}


@pytest.mark.parametrize("presigned", [False, True])
@pytest.mark.parametrize("alter", ALTERATIONS.values(), ids=ALTERATIONS)
def test_what_was_signed_must_not_change(
    alter: Callable[[Request], Request], presigned: bool
) -> None:
    code = refusal(alter(signed(presigned=presigned)))
    assert code in {"SignatureDoesNotMatch", "InvalidSignatureException"}


def test_a_body_must_be_the_one_that_was_hashed() -> None:
    hashed = sha256(b"Action=DescribeDBClusters&Version=2014-10-31").hexdigest()
    request = signed(headers={"X-Amz-Content-SHA256": hashed})
    verify(request, SECRETS, now())
    assert refusal(replace(request, body=b"Action=DeleteDBCluster")) == "SignatureDoesNotMatch"
    unsigned = signed(headers={"X-Amz-Content-SHA256": "UNSIGNED-PAYLOAD"})
    assert refusal(unsigned) == "SignatureDoesNotMatch"


def test_host_must_be_signed() -> None:
    request = signed()
    header = request.headers["authorization"].replace("host;", "")
    assert refusal(with_header(request, "authorization", header)) == "SignatureDoesNotMatch"


@pytest.mark.parametrize(
    ("authorization", "code"),
    [
        (None, "MissingAuthenticationToken"),
        ("", "IncompleteSignature"),
        ("Basic YTpi", "IncompleteSignature"),
        ("AWS4-HMAC-SHA256", "IncompleteSignature"),
        ("AWS4-HMAC-SHA256 Credential=a/b/c/d/e, SignedHeaders=host", "IncompleteSignature"),
        ("AWS4-HMAC-SHA256 Credential=a, SignedHeaders=host, Signature=a", "IncompleteSignature"),
    ],
)
def test_an_incomplete_signature_is_refused(authorization: str | None, code: str) -> None:
    request = signed()
    headers = {name: text for name, text in request.headers.items() if name != "authorization"}
    if authorization is not None:
        headers["authorization"] = authorization
    assert refusal(replace(request, headers=headers)) == code


def test_the_scope_is_of_the_same_day() -> None:
    request = signed()
    today = request.headers["x-amz-date"][:8]
    header = request.headers["authorization"].replace(today, "20260101")
    assert refusal(with_header(request, "authorization", header)) == "SignatureDoesNotMatch"


@pytest.mark.parametrize("expires", ["", "0", "-1", "604801", "1e3", "١"])
def test_a_presigned_url_must_expire_within_a_week(expires: str) -> None:
    request = signed(presigned=True)
    query = tuple(
        (name, expires if name == "X-Amz-Expires" else text) for name, text in request.query
    )
    assert refusal(replace(request, query=query)) == "IncompleteSignature"


def test_two_signatures_are_one_too_many() -> None:
    twice = replace(signed(), query=signed(presigned=True).query)
    assert refusal(twice) == "IncompleteSignature"


def test_time_counts_from_the_signature() -> None:
    request = signed()
    at = datetime.fromisoformat(request.headers["x-amz-date"])
    assert refusal(request, at + timedelta(minutes=5, seconds=1)) == "SignatureDoesNotMatch"
    assert refusal(request, at - timedelta(minutes=5, seconds=1)) == "SignatureDoesNotMatch"
    verify(request, SECRETS, at + timedelta(minutes=4, seconds=59))
    presigned = signed(presigned=True)  # for an hour
    at = datetime.fromisoformat(dict(presigned.query)["X-Amz-Date"])
    verify(presigned, SECRETS, at + timedelta(minutes=59))
    assert refusal(presigned, at + timedelta(minutes=61)) == "RequestExpired"
