"""A client of the emulator, such as moto or LocalStack, that serves the rest of AWS."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, Final

import aiohttp
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.parsers import ResponseParserError, create_parser
from botocore.serialize import create_serializer

from aws_api.wire.model import service
from boreal.errors import BadUsage, Unreachable

_KEY: Final = Credentials("test", "test")
"""Emulators take any key, so none of the fleet's is used."""
_TIMEOUT_S: Final = 15.0
_MAX_ERROR_BYTES: Final = 64 * 1024
NOT_CONFIGURED: Final = (
    "no emulator is configured; name one with `boreal aws-env --others URL`, or in containers "
    "with BOREAL_OTHERS"
)


class EmulatorRefusal(BadUsage):
    """An error response that a retry would get again."""

    aws_code = ""


class Emulator:
    """Only the fleet's operator chooses its URL: no request does."""

    def __init__(self, url: Callable[[], str] = str) -> None:
        """`url` can change between two calls, and is empty without an emulator."""
        self.url = url

    async def call(
        self, name: str, region: str, operation: str, parameters: Mapping[str, Any]
    ) -> None:
        """Make a call whose result is not needed. EmulatorRefusal, Unreachable."""
        if not (url := self.url()):
            raise Unreachable(NOT_CONFIGURED)
        target = service(name)
        model, protocol = target.model.operation_model(operation), target.protocol.value
        wire = create_serializer(protocol).serialize_to_request(parameters, model)
        request = AWSRequest("POST", url + wire["url_path"], wire["headers"], wire["body"])
        SigV4Auth(_KEY, name, region).add_auth(request)
        signed = request.prepare()
        try:
            async with (
                aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=_TIMEOUT_S)) as session,
                session.post(
                    signed.url,
                    headers=dict(signed.headers),
                    data=signed.body,
                    allow_redirects=False,
                ) as response,
            ):
                status, body = response.status, b""
                while len(body) < _MAX_ERROR_BYTES and (more := await response.content.readany()):
                    body += more
        except (aiohttp.ClientError, OSError) as error:
            raise Unreachable(f"{url} does not answer: {error or 'timeout'}") from error
        if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.TOO_MANY_REQUESTS:
            raise Unreachable(f"{url} answers {operation} with status {status}")
        if status != HTTPStatus.OK:
            code = _error_code(protocol, status, body)
            refusal = EmulatorRefusal(f"{url} refuses {operation}: {code}")
            refusal.aws_code = code
            raise refusal


def _error_code(protocol: str, status: int, body: bytes) -> str:
    response = {"status_code": status, "headers": {}, "body": body}
    try:
        return str(create_parser(protocol).parse(response, None)["Error"]["Code"])[:100]
    except (ResponseParserError, LookupError, TypeError, AttributeError, ValueError):
        return f"status {status}"
