"""Authentication of API requests by their Signature Version 4, in a header or the query string."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from hashlib import sha256

from botocore.auth import SIGV4_TIMESTAMP

from aws_api.wire import timestamps
from aws_api.wire.errors import AwsError
from aws_api.wire.message import Request
from aws_api.wire.model import guess_service
from boreal.security import sigv4
from boreal.security.sigv4 import EXPIRED_TOKEN, INCOMPLETE, MISMATCH, Signature, SignatureError

_ERRORS = {
    INCOMPLETE: (400, "IncompleteSignatureException"),
    MISMATCH: (403, "InvalidSignatureException"),
    EXPIRED_TOKEN: (403, "ExpiredTokenException"),
    "InvalidClientTokenId": (403, "UnrecognizedClientException"),
    "MissingAuthenticationToken": (403, "MissingAuthenticationTokenException"),
    "RequestExpired": (400, "InvalidSignatureException"),
}
"""The HTTP status and the JSON protocols' code of each signature error, by its code in the query
protocol.
"""

IssuedSecrets = Callable[[str, str], str | None]
"""A function that looks up the secret of a key of IAM or STS, by access key and session token
(empty if there is none).

None if there is no such key. It raises SignatureError for an expired one.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Caller:
    """The access key and credential scope of an authenticated request."""

    access_key: str
    region: str
    service: str
    origin: str = field(default="", compare=False)
    """The scheme and host at which the caller reached the service."""
    user_agent: str = field(default="", compare=False)
    is_root: bool = True
    """Whether the key is a root key from the file of access keys, rather than from IAM or STS."""
    session_token: str = field(default="", repr=False, compare=False)


def is_signed(request: Request) -> bool:
    """Whether a request has a signature, valid or not."""
    return "authorization" in request.headers or "X-Amz-Signature" in dict(request.query)


def claimed_service(request: Request) -> str | None:
    """The service in the signature's scope, unverified; None if there is no such signature."""
    try:
        return _signature(request).service
    except SignatureError:
        return None


def verify(
    request: Request,
    secret_of: Callable[[str], str | None],
    now: datetime,
    issued: IssuedSecrets | None = None,
) -> Caller:
    """Authenticate a request. Raises AwsError if its signature is missing, wrong or expired.

    `secret_of` returns a root key's secret, or None. The body, `host` and all `x-amz-*` headers
    must be signed. The session token of a root key is ignored.
    """
    in_query = dict(request.query).get("X-Amz-Security-Token", "")
    token = request.headers.get("x-amz-security-token", in_query)
    try:
        signature = _signature(request)
        _check_headers(request, signature)
        signature.check_time(now)
        secret = root_secret = secret_of(signature.access_key)
        if secret is None and issued:
            secret = issued(signature.access_key, token)
        _check_secret(request, signature, secret)
    except SignatureError as error:
        status, json_code = _ERRORS[error.code]
        code = error.code if guess_service(request).has_query_codes else json_code
        raise AwsError(code, error.message, status=status) from None
    return Caller(
        access_key=signature.access_key,
        region=signature.region,
        service=signature.service,
        is_root=root_secret is not None,
        session_token=token,
    )


def _signature(request: Request) -> Signature:
    header = request.headers.get("authorization")
    in_query = [name for name, _ in request.query if name in sigv4.QUERY_PARAMETERS]
    if not is_signed(request):
        message = "Request is missing Authentication Token"
        raise SignatureError("MissingAuthenticationToken", message)
    if (header is not None and in_query) or len(set(in_query)) != len(in_query):
        raise SignatureError(INCOMPLETE, "The request is signed in more than one way")
    if header is None:
        return sigv4.from_query(dict(request.query))
    return sigv4.from_header(header, _timestamp(request.headers))


def _timestamp(headers: Mapping[str, str]) -> str:
    """The signed timestamp. Clients may send HTTP's Date in place of X-Amz-Date."""
    if "x-amz-date" in headers or "date" not in headers:
        return headers.get("x-amz-date", "")
    try:
        return str(timestamps.read(headers["date"], "rfc822").strftime(SIGV4_TIMESTAMP))
    except ValueError:  # some send it in the format of X-Amz-Date
        return headers["date"]


def _check_headers(request: Request, signature: Signature) -> None:
    """Raise SignatureError unless every header that affects the call is signed, and any
    `x-amz-content-sha256` matches the body.
    """
    required = {"host"} | {name for name in request.headers if name.startswith("x-amz-")}
    for name in sorted(required - signature.signed_headers):
        raise SignatureError(MISMATCH, f"'{name}' must be a signed header")
    digest = request.headers.get("x-amz-content-sha256")
    if digest is not None and digest != sha256(request.body).hexdigest():
        raise SignatureError(MISMATCH, "x-amz-content-sha256 does not match the body")


def _check_secret(request: Request, signature: Signature, secret: str | None) -> None:
    if secret is None:
        message = "The security token included in the request is invalid."
        raise SignatureError("InvalidClientTokenId", message)
    url = f"http://host{request.path}"
    if not signature.matches(
        secret, request.method, url, request.query, request.headers, request.body
    ):
        raise SignatureError(
            MISMATCH,
            "The request signature we calculated does not match the signature you provided. "
            "Check your AWS Secret Access Key and signing method. Consult the service "
            "documentation for details.",
        )
