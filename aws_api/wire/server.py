"""Serves AWS's APIs over HTTP: all services on one port, told apart by what is signed for."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import parse_qsl
from uuid import uuid4

from aiohttp import web

from aws_api.wire import answers
from aws_api.wire.errors import AwsError
from aws_api.wire.message import Answer, Request
from aws_api.wire.model import Protocol, Service, addressed, service
from aws_api.wire.requests import parse
from aws_api.wire.signature import Caller, verify
from boreal.errors import BadUsage, Internal
from boreal.observability import logs

Handler = Callable[[str, dict[str, Any], Caller], Awaitable[Mapping[str, Any]]]
"""One service: takes an operation, its parameters and who calls; gives the result's members.

Raises AwsError to tell the client of an error; anything else is a fault of ours.
"""

BODY_BYTES: Final = 4 * 1024 * 1024
"""A larger request is refused, as by the Data API."""
_DISCARDED_BYTES = 64 * 1024 * 1024
"""So much is read of it: most clients listen only when they have sent everything."""
CONNECTIONS: Final = web.AppKey("CONNECTIONS", dict[str, Any])
"""Under this, an application has the bounds of its connections, as aiohttp calls them."""
_SERVER = "Server"
"""AWS's own says no more."""

_DATA_API = "rds-data"

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Patience:
    """So long a client may take to send, on each connection."""

    head_s: float = 60.0
    """For a request's head to come in full, since the connection or the last answer."""
    body_s: float = 60.0


def _now() -> datetime:
    return datetime.now(UTC)


def application(
    services: Mapping[str, Handler],
    secret_of: Callable[[str], str | None],
    clock: Callable[[], datetime] = _now,
    patience: Patience = Patience(),
) -> web.Application:
    """Serves `services`, by their names in a signature's scope: rds, rds-data, secretsmanager, sts.

    `secret_of` gives the secret of an access key, or None, and raises BadUsage if it cannot
    tell; `clock` gives the time, with a zone. Only what is signed properly reaches a handler, and
    only what its service's model allows. To be run by `connections.Runner`, which answers in AWS's
    way even what is no HTTP.
    """
    front = _Front(services, secret_of, clock, patience.body_s)

    @web.middleware
    async def answer_all(
        request: web.Request,
        handler: object,
    ) -> web.StreamResponse:
        """Before any routing: which path means what, the protocols say."""
        return await front.answer(request)

    bounds = {
        "keepalive_timeout": patience.head_s,
        "lingering_time": 1.0,  # for what is beyond all bounds to come in, and be dropped
        "auto_decompress": False,  # what is signed is what was sent; and a bomb stays small
        "max_line_size": 64 * 1024,  # a presigned URL has all parameters in it
        "access_log": None,
    }
    served = web.Application(middlewares=[answer_all], handler_args=bounds)
    served[CONNECTIONS] = bounds
    served.router.add_route("*", "/{path:.*}", front.answer, expect_handler=_let_send)
    return served


async def _let_send(request: web.Request) -> None:
    """Clients may ask before they send a body. Whatever else they expect, HTTP lets us ignore."""
    if request.headers["Expect"].lower() == "100-continue":
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        request.writer.output_size = 0  # this was not the answer yet


class _Front:
    """What stands between HTTP and the handlers."""

    def __init__(
        self,
        services: Mapping[str, Handler],
        secret_of: Callable[[str], str | None],
        clock: Callable[[], datetime],
        body_s: float,
    ) -> None:
        self._services = {name: (service(name), handler) for name, handler in services.items()}
        self._secret_of = secret_of
        self._clock = clock
        self._body_s = body_s

    async def answer(self, incoming: web.Request) -> web.Response:
        """Answer whatever comes."""
        request_id = str(uuid4())
        request = _head(incoming)
        asked = addressed(request)
        may_have_committed = False
        try:
            request = replace(request, body=await _body(incoming, self._body_s))
            caller = verify(request, self._secret, self._clock())
            asked, handler = self._find(caller, request)
            call = parse(asked, request)
            may_have_committed = asked.name == _DATA_API
            result = await handler(call.operation, call.parameters, caller)
            answer = answers.answer(asked, call.operation, result, request_id)
        except AwsError as error:
            answer = _failure(asked, error, request_id)
        except Exception as error:  # noqa: BLE001 - whatever it is, the client gets an answer
            answer = _internal_failure(asked, error, request_id, retryable=not may_have_committed)
        return response(answer)

    def _secret(self, access_key: str) -> str | None:
        try:
            return self._secret_of(access_key)
        except BadUsage as error:
            raise AwsError("InvalidAccessKeysFile", error.message, status=403) from error

    def _find(self, caller: Caller, request: Request) -> tuple[Service, Handler]:
        found = self._services.get(caller.service)
        if found is None:
            in_query = addressed(request).protocol is Protocol.QUERY
            raise AwsError(
                "SignatureDoesNotMatch" if in_query else "InvalidSignatureException",
                f"Credential should be scoped to correct service: {', '.join(self._services)}",
                status=403,
            )
        return found


def response(answer: Answer) -> web.Response:
    """An answer for aiohttp, which would otherwise tell its own version and Python's."""
    return web.Response(
        status=answer.status, headers={**answer.headers, "Server": _SERVER}, body=answer.body
    )


def _head(incoming: web.Request) -> Request:
    path, _, query = incoming.raw_path.partition("?")
    headers: dict[str, str] = {}
    for name, value in incoming.headers.items():
        text = value.encode(errors="replace").decode()  # it may have bytes that are no text
        key = name.lower()
        headers[key] = f"{headers[key]},{text}" if key in headers else text
    return Request(
        method=incoming.method,
        path=path if path.startswith("/") else f"/{path}",
        query=tuple(parse_qsl(query, keep_blank_values=True, errors="replace")),
        headers=headers,
    )


async def _body(incoming: web.Request, within_s: float) -> bytes:
    """All of it. AwsError if it is too large, too slow or broken."""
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
    except (web.RequestPayloadError, ConnectionError):  # the latter: there is nobody left to tell
        message = "The body is not as HTTP has it"
        raise AwsError("MalformedHttpRequestException", message, status=400) from None
    if size_bytes > BODY_BYTES:
        message = f"The request is larger than {BODY_BYTES} bytes"
        raise AwsError("RequestEntityTooLargeException", message, status=413)
    return bytes(body)


def _failure(asked: Service, error: AwsError, request_id: str) -> Answer:
    try:
        return answers.failure(asked, error, request_id)
    except Internal as internal:
        return _internal_failure(asked, internal, request_id)


def _internal_failure(
    asked: Service, error: Exception, request_id: str, *, retryable: bool = True
) -> Answer:
    """What happened, the log tells; the client gets the id to ask for.

    SDKs repeat a request after status 500, which would run a committed statement again.
    """
    _log.error("a call failed", service=asked.name, request_id=request_id, exc_info=error)
    message = "The request processing has failed because of an unknown error."
    told = AwsError("InternalFailure", message, status=500)
    if not retryable:
        message += (
            " The statement may have been committed: check before you repeat it."
            f" The service's log has the cause under request id {request_id}."
        )
        told = AwsError("DatabaseErrorException", message, status=400)
    return answers.failure(asked, told, request_id)
