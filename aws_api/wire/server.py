"""The HTTP server: all services share one port, selected by the signature's credential scope."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import parse_qsl
from uuid import uuid4

from aiohttp import web

from aws_api.wire import other_services, responses
from aws_api.wire.errors import AwsError
from aws_api.wire.message import BODY_BYTES, Request, Response
from aws_api.wire.model import Service, guess_service, service
from aws_api.wire.requests import parse
from aws_api.wire.signature import Caller, IssuedSecrets, claimed_service, is_signed, verify
from boreal.errors import BadUsage, Internal
from boreal.observability import logs
from boreal.system.advice import Selection

Handler = Callable[[str, dict[str, Any], Caller], Awaitable[Mapping[str, Any]]]
"""A service's handler: it takes the operation, parameters and caller, and returns the result.

It raises AwsError for errors meant for the client. Any other exception is a bug.
"""
UnsignedHandler = Callable[[Request], Awaitable[Response | None]]
"""A function that answers a request without a signature, or returns None to have it refused."""
Route = Callable[[Request, Caller], Awaitable[Response | None]]
"""A function that forwards an authenticated request to another region and returns the answer, or
returns None to have it handled here.
"""

_DISCARDED_BYTES = 64 * 1024 * 1024
"""How much of an oversized body is read and discarded before the error is sent: most clients read
the response only after sending it all.
"""
CONNECTIONS: Final = web.AppKey("CONNECTIONS", dict[str, Any])
"""Application key for aiohttp's connection options."""
_SERVER = "Server"
"""The value of the `Server` header, which like AWS's reveals no software or version."""

_DATA_API = "rds-data"

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadTimeouts:
    """Time limits for a client to send a request."""

    head_s: float = 60.0
    """The time limit for the headers, from the connection's start or the previous response."""
    body_s: float = 60.0


def _now() -> datetime:
    return datetime.now(UTC)


def application(
    services: Mapping[str, Handler],
    secret_of: Callable[[str], str | None],
    clock: Callable[[], datetime] = _now,
    timeouts: ReadTimeouts = ReadTimeouts(),
    unsigned: UnsignedHandler | None = None,
    *,
    issued: IssuedSecrets | None = None,
    route: Route | None = None,
    fleet_dir: str = "",
) -> web.Application:
    """Serve `services`, keyed by name in the credential scope: rds, rds-data, monitoring.

    `secret_of` returns a root key's secret or None, and raises BadUsage if the keys cannot be
    read. `clock` returns an aware datetime. Only correctly signed requests that the service model
    allows reach a handler. Run the application with `connections.Runner`. `fleet_dir` is the
    `--data-dir` for the commands that errors advise.
    """
    dispatcher = _Dispatcher(
        services,
        secret_of,
        clock,
        timeouts.body_s,
        unsigned,
        issued=issued,
        route=route,
        fleet_dir=fleet_dir,
    )

    @web.middleware
    async def handle_all(
        request: web.Request,
        handler: object,
    ) -> web.StreamResponse:
        """Pass every request to the dispatcher, bypassing aiohttp's routing."""
        return await dispatcher.answer(request)

    bounds = {
        "keepalive_timeout": timeouts.head_s,
        "lingering_time": 1.0,  # time to drain the rest of a rejected request
        "auto_decompress": False,  # the signature covers the bytes as sent
        "max_line_size": 64 * 1024,  # a presigned URL has all parameters in it
        "access_log": None,
    }
    served = web.Application(middlewares=[handle_all], handler_args=bounds)
    served[CONNECTIONS] = bounds
    served.router.add_route("*", "/{path:.*}", dispatcher.answer, expect_handler=_handle_expect)
    return served


async def _handle_expect(request: web.Request) -> None:
    """Answer `Expect: 100-continue`. HTTP allows ignoring other expectations."""
    if request.headers["Expect"].lower() == "100-continue":
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        request.writer.output_size = 0  # the response has not begun yet


class _Dispatcher:
    """Authenticates and parses requests, calls their handlers and serializes the results."""

    def __init__(
        self,
        services: Mapping[str, Handler],
        secret_of: Callable[[str], str | None],
        clock: Callable[[], datetime],
        body_s: float,
        unsigned: UnsignedHandler | None,
        *,
        issued: IssuedSecrets | None,
        route: Route | None,
        fleet_dir: str,
    ) -> None:
        self._services = dict(services)
        self._secret_of = secret_of
        self._clock = clock
        self._body_s = body_s
        self._unsigned = unsigned
        self._issued = issued
        self._route = route
        self._fleet = Selection(data_dir=fleet_dir)

    async def answer(self, incoming: web.Request) -> web.Response:
        """Handle one request. Every failure becomes an error response."""
        request_id = str(uuid4())
        request = _head(incoming)
        target = guess_service(request)
        may_have_committed = False
        try:
            # This comes before authentication, because S3's clients sign in another way.
            if (name := claimed_service(request)) is not None and name not in self._services:
                with suppress(AwsError):  # that an upload is too large would hide the cause
                    await _body(incoming, self._body_s)
                return to_aiohttp(other_services.refusal(name, self._services, request, request_id))
            request = replace(request, body=await _body(incoming, self._body_s))
            if self._unsigned and not is_signed(request) and (own := await self._unsigned(request)):
                return to_aiohttp(own)
            caller = verify(request, self._secret, self._clock(), self._issued)
            caller = replace(
                caller,
                origin=f"{incoming.scheme}://{incoming.host}",
                user_agent=request.headers.get("user-agent", ""),
            )
            target = service(caller.service).speaking(request)
            if self._route and (routed := await self._route(request, caller)):
                return to_aiohttp(routed)
            call = parse(target, request)
            may_have_committed = target.name == _DATA_API
            result = await self._services[caller.service](call.operation, call.parameters, caller)
            answer = responses.answer(target, call.operation, result, request_id)
        except AwsError as error:
            error.message = self._fleet.complete(error.message)
            answer = _failure(target, error, request_id)
        except Exception as error:  # noqa: BLE001 - whatever it is, the client gets an answer
            answer = _internal_failure(target, error, request_id, retryable=not may_have_committed)
        return to_aiohttp(answer)

    def _secret(self, access_key: str) -> str | None:
        try:
            return self._secret_of(access_key)
        except BadUsage as error:
            raise AwsError("InvalidAccessKeysFile", error.message, status=403) from error


def to_aiohttp(answer: Response) -> web.Response:
    """Convert a response for aiohttp, with a `Server` header that hides its version and
    Python's.
    """
    return web.Response(
        status=answer.status, headers={**answer.headers, "Server": _SERVER}, body=answer.body
    )


def _head(incoming: web.Request) -> Request:
    path, _, query = incoming.raw_path.partition("?")
    headers: dict[str, str] = {}
    for name, value in incoming.headers.items():
        text = value.encode(errors="replace").decode()  # it may contain invalid UTF-8
        key = name.lower()
        headers[key] = f"{headers[key]},{text}" if key in headers else text
    return Request(
        method=incoming.method,
        path=path if path.startswith("/") else f"/{path}",
        query=tuple(parse_qsl(query, keep_blank_values=True, errors="replace")),
        headers=headers,
    )


async def _body(incoming: web.Request, within_s: float) -> bytes:
    """Read the whole body. Raises AwsError if it is too large, too slow or malformed."""
    body, size_bytes = bytearray(), 0
    try:
        async with asyncio.timeout(within_s):
            while size_bytes <= _DISCARDED_BYTES:
                chunk = await incoming.content.readany()
                if not chunk:
                    break
                size_bytes += len(chunk)
                if size_bytes <= BODY_BYTES:
                    body += chunk
    except TimeoutError:
        message = f"The body did not arrive within {within_s:g} seconds"
        raise AwsError("RequestTimeoutException", message, status=408) from None
    except web.RequestPayloadError, ConnectionError:  # ConnectionError: the client is gone
        message = "The request body is malformed"
        raise AwsError("MalformedHttpRequestException", message, status=400) from None
    if size_bytes > BODY_BYTES:
        message = f"The request is larger than {BODY_BYTES} bytes"
        raise AwsError("RequestEntityTooLargeException", message, status=413)
    return bytes(body)


def _failure(target: Service, error: AwsError, request_id: str) -> Response:
    try:
        return responses.failure(target, error, request_id)
    except Internal as internal:
        return _internal_failure(target, internal, request_id)


def _internal_failure(
    target: Service, error: Exception, request_id: str, *, retryable: bool = True
) -> Response:
    """Log an unexpected exception. The client gets only the request id.

    SDKs retry after status 500, which would run a committed statement again.
    """
    _log.error("a call failed", service=target.name, request_id=request_id, exc_info=error)
    message = "The request processing has failed because of an unknown error."
    reply = AwsError("InternalFailure", message, status=500)
    if not retryable:
        message += (
            " The statement may have been committed: check before you repeat it."
            f" The service's log has the cause under request id {request_id}."
        )
        reply = AwsError("DatabaseErrorException", message, status=400)
    return responses.failure(target, reply, request_id)
