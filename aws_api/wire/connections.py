"""Runs an application, and answers in AWS's way even what never gets to it.

aiohttp itself answers what is no HTTP: with a text of its parser's and with its own version, and it
logs a traceback for each.
"""

from __future__ import annotations

from uuid import uuid4

from aiohttp import web

from aws_api.wire import answers
from aws_api.wire.errors import AwsError
from aws_api.wire.model import service
from aws_api.wire.server import CONNECTIONS, response
from boreal.observability import logs

_log = logs.Log()


class Runner(web.AppRunner):
    """An aiohttp AppRunner for `server.application`."""

    async def _make_server(self) -> web.Server:
        made = await super()._make_server()
        return _Server(
            made.request_handler,
            request_factory=made.request_factory,
            **self.app[CONNECTIONS],
        )


class _Server(web.Server):
    def __call__(self) -> web.RequestHandler:
        return _Connection(self, loop=self._loop, **self._kwargs)


class _Connection(web.RequestHandler):
    __slots__ = ()

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Say so and hang up: nobody knows where the next request would begin."""
        request_id = str(uuid4())
        if status < 500:
            _log.info("this is no HTTP", by=request.remote, why=type(exc).__name__)
            error = AwsError("MalformedHttpRequestException", "This is no HTTP", status=status)
        else:
            _log.error("an answer failed", request_id=request_id, exc_info=exc)
            error = AwsError("InternalFailure", "The answer could not be given", status=500)
        if request.writer.output_size > 0:
            raise ConnectionError("an answer has begun, and cannot end as another")
        told = response(answers.failure(service("rds"), error, request_id))
        told.force_close()
        return told
