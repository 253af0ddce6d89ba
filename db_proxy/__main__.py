"""`python -m db_proxy`: one proxy. Its standard input is a socket to the AWS API, its parent."""

from __future__ import annotations

import asyncio
import gc
import itertools
import socket
import stat
import sys
from os import fstat
from typing import Final, NoReturn

import uvloop

from boreal.files import allow_open_files
from boreal.observability import logs
from boreal.rpc import delimited
from boreal.rpc.generated.proxy_pb2 import FromProxy, TokenAnswer, TokenQuestion, ToProxy
from boreal.tasks import TaskGroup
from db_proxy.proxy import Proxy

_REPORT_S: Final = 1.0


class _Parent:
    """The connection to the AWS API."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._ids = itertools.count()
        self._questions: dict[int, asyncio.Future[TokenAnswer]] = {}

    async def serve(self) -> None:
        """Run the proxy until the parent closes the socket, or ends."""
        if (first := await delimited.read(self._reader, ToProxy)) is None:
            return
        proxy = Proxy(first.config.engine, self._ask)
        async with TaskGroup() as tasks:
            running = tasks.create_task(proxy.run()), tasks.create_task(self._keep_reporting(proxy))
            message: ToProxy | None = first
            while message:
                await self._handle(proxy, message)
                message = await delimited.read(self._reader, ToProxy)
            for task in running:
                task.cancel()

    async def _handle(self, proxy: Proxy, message: ToProxy) -> None:
        if message.HasField("config"):
            proxy.configure(message.config)
            await asyncio.sleep(0)  # lets new listeners bind
            self._send(FromProxy(report=proxy.report()))
        elif (waiting := self._questions.get(message.answer.id)) and not waiting.done():
            waiting.set_result(message.answer)

    async def _keep_reporting(self, proxy: Proxy) -> NoReturn:
        while True:
            await asyncio.sleep(_REPORT_S)
            if not self._writer.transport.get_write_buffer_size():  # the parent may be frozen
                self._send(FromProxy(report=proxy.report()))

    async def _ask(self, question: TokenQuestion) -> TokenAnswer:
        question.id = next(self._ids)
        answer = self._questions[question.id] = asyncio.Future[TokenAnswer]()
        try:
            await self._writer.drain()
            self._send(FromProxy(question=question))
            return await answer
        finally:
            del self._questions[question.id]

    def _send(self, message: FromProxy) -> None:
        if not self._writer.is_closing():
            self._writer.write(delimited.encode(message))


async def _run() -> None:
    await _Parent(*await asyncio.open_connection(sock=socket.socket(fileno=0))).serve()


if __name__ == "__main__":
    if not stat.S_ISSOCK(fstat(0).st_mode):
        sys.exit("The AWS API starts this program, for `aws rds create-db-proxy`.")
    logs.configure("proxy")
    allow_open_files()
    gc.freeze()
    uvloop.run(_run())
