"""A client of the emulator, such as moto or LocalStack, that serves the rest of AWS."""

from __future__ import annotations

import asyncio
import io
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import Any, Final

import aiohttp
import yarl
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import create_request_object, prepare_request_dict
from botocore.credentials import Credentials
from botocore.exceptions import ParamValidationError
from botocore.parsers import ResponseParserError, create_parser
from botocore.serialize import create_serializer

from aws_api.wire.model import model_of
from boreal.errors import BadUsage, BorealError, Unreachable

_KEY: Final = Credentials("test", "test")
"""The access key for calls to the emulator. Emulators take any key, so none of the fleet's is
used.
"""
_TIMEOUT_S: Final = 15.0
_MAX_BODY_BYTES: Final = 7 << 20
"""The size limit for a response of the emulator. A Lambda function's result has 6 MB at most."""
NOT_CONFIGURED: Final = (
    "no emulator is configured; name one with `boreal aws-env --others URL`, or in containers "
    "with BOREAL_OTHERS"
)


class EmulatorRefusal(BadUsage):
    """An error response from the emulator that is not worth retrying."""

    aws_code = ""


class Emulator:
    """A client of the emulator of other AWS services.

    Only the fleet's operator chooses the emulator's URL; no request does.
    """

    def __init__(self, url: Callable[[], str] = str) -> None:
        """Create the client. `url` returns the emulator's URL, which can change between two calls
        and is empty without an emulator.
        """
        self.url = url

    async def call(
        self,
        name: str,
        region: str,
        operation: str,
        parameters: Mapping[str, Any],
        timeout_s: float = _TIMEOUT_S,
    ) -> Mapping[str, Any]:
        """Call an operation of the service `name`, without retries, and return its result.

        Raises EmulatorRefusal or Unreachable.
        """
        try:
            async with (
                asyncio.timeout(timeout_s),
                self.stream(name, region, operation, parameters, timeout_s) as response,
            ):
                return await _parsed(name, operation, response)
        except TimeoutError as error:
            raise Unreachable(f"{self.url()} does not answer: timeout") from error

    @asynccontextmanager
    async def stream(
        self, name: str, region: str, operation: str, parameters: Mapping[str, Any], idle_s: float
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Call an operation of the service `name`, and yield the successful response with its body
        unread. Raises EmulatorRefusal or Unreachable.
        """
        if not (url := self.url()):
            raise Unreachable(NOT_CONFIGURED)
        signed = _signed(url, name, region, operation, parameters)
        timeout = aiohttp.ClientTimeout(sock_connect=_TIMEOUT_S, sock_read=idle_s)
        try:
            async with (
                aiohttp.ClientSession(
                    timeout=timeout, auto_decompress=False, skip_auto_headers=["Accept-Encoding"]
                ) as session,
                session.request(
                    signed.method,
                    yarl.URL(signed.url, encoded=True),
                    headers=dict(signed.headers),
                    data=io.BytesIO(signed.body) if isinstance(signed.body, bytes) else signed.body,
                    allow_redirects=False,
                ) as response,
            ):
                if response.status >= HTTPStatus.MULTIPLE_CHOICES:
                    raise _error(
                        url, operation, response.status, await _parsed(name, operation, response)
                    )
                yield response
        except (aiohttp.ClientError, OSError) as error:
            raise Unreachable(f"{url} does not answer: {str(error) or 'timeout'}") from error


def _signed(url: str, name: str, region: str, operation: str, parameters: Mapping[str, Any]) -> Any:
    model = model_of(name)
    serializer = create_serializer(model.resolved_protocol)
    try:
        wire = serializer.serialize_to_request(parameters, model.operation_model(operation))
    except ParamValidationError as error:
        raise BadUsage(str(error)) from error
    wire.pop("host_prefix", None)
    prepare_request_dict(wire, url)
    request = create_request_object(wire)
    (S3SigV4Auth if name == "s3" else SigV4Auth)(_KEY, name, region).add_auth(request)
    return request.prepare()


async def _parsed(name: str, operation: str, response: aiohttp.ClientResponse) -> Mapping[str, Any]:
    """Read a response and parse its result or its error; empty if the response is malformed."""
    body = bytearray()
    while more := await response.content.readany():
        body += more
        if len(body) > _MAX_BODY_BYTES:
            raise EmulatorRefusal(f"the answer to {operation} has over {_MAX_BODY_BYTES} bytes")
    model = model_of(name)
    received = {"status_code": response.status, "headers": response.headers, "body": bytes(body)}
    try:
        shape = model.operation_model(operation).output_shape
        return dict(create_parser(model.resolved_protocol).parse(received, shape))
    except ResponseParserError, LookupError, TypeError, AttributeError, ValueError:
        return {}


def _error(url: str, operation: str, status: int, parsed: Mapping[str, Any]) -> BorealError:
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.TOO_MANY_REQUESTS:
        return Unreachable(f"{url} answers {operation} with status {status}")
    code = str(parsed.get("Error", {}).get("Code") or f"status {status}")[:100]
    refusal = EmulatorRefusal(f"{url} refuses {operation}: {code}")
    refusal.aws_code = code
    return refusal
