"""The entry point of `python -m db_proxy [SOCKET]`, which runs one RDS Proxy.

It listens for the AWS API at that Unix socket, and runs until SIGTERM. Without the argument its
standard input is a socket to the AWS API, and it ends when that closes. SIGUSR1 disconnects the
clients.
"""

from __future__ import annotations

import asyncio
import gc
import itertools
import signal
import socket
import stat
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from os import fstat
from pathlib import Path
from typing import Final, NoReturn

import uvloop

from boreal.concurrency.tasks import Tasks, task_group
from boreal.observability import logs
from boreal.rpc import delimited
from boreal.rpc.generated.proxy_pb2 import FromProxy, TokenAnswer, TokenQuestion, ToProxy
from boreal.security.encrypted_output import encrypt_stderr
from boreal.system.files import allow_open_files
from boreal.system.socket_paths import bind
from db_proxy.errors import CONNECTION_LOST, Rejection
from db_proxy.proxy import Proxy

_REPORT_S: Final = 1.0


class _ApiLink:
    """The proxy's link to the AWS API, over one connection after another.

    The first configuration that arrives starts the proxy.
    """

    def __init__(self, tasks: Tasks) -> None:
        self._tasks = tasks
        self._proxy: Proxy | None = None
        self._writer: asyncio.StreamWriter | None = None
        """The writing end of the present connection; None until that has brought a
        configuration.
        """
        self._ids = itertools.count()
        self._questions: dict[int, tuple[TokenQuestion, asyncio.Future[TokenAnswer]]] = {}

    async def listen(self, path: Path) -> NoReturn:
        """Listen on a Unix socket, and serve the AWS API's connections one at a time."""
        with _listener(path) as listener:
            while True:
                await self.serve((await asyncio.get_running_loop().sock_accept(listener))[0])

    async def serve(self, sock: socket.socket) -> None:
        """Handle the AWS API's messages on one connection, until that is closed."""
        reader, writer = await asyncio.open_connection(sock=sock)
        with closing(writer):
            while message := await delimited.read(reader, ToProxy):
                if self._writer is None:
                    self._writer = writer
                    for question, _ in self._questions.values():
                        self._send(FromProxy(question=question))
                await self._handle(message)
        self._writer = None

    def end_sessions(self) -> None:
        """Disconnect the proxy's clients, so that they have to log in again."""
        if self._proxy:
            self._proxy.end_sessions(Rejection(CONNECTION_LOST, "A rehearsal ends the session."))

    async def _handle(self, message: ToProxy) -> None:
        if message.HasField("config"):
            if self._proxy is None:
                self._proxy = Proxy(message.config.engine, self._ask)
                self._tasks.spawn(self._proxy.run(), "proxy")
                self._tasks.spawn(self._keep_reporting(self._proxy), "reports")
            self._proxy.configure(message.config)
            await asyncio.sleep(0)  # lets new listeners bind
            self._send(FromProxy(report=self._proxy.report()))
        elif message.answer.id in self._questions:
            _, waiting = self._questions[message.answer.id]
            if not waiting.done():
                waiting.set_result(message.answer)

    async def _keep_reporting(self, proxy: Proxy) -> NoReturn:
        while True:
            await asyncio.sleep(_REPORT_S)
            # The AWS API may be frozen.
            if self._writer and not self._writer.transport.get_write_buffer_size():
                self._send(FromProxy(report=proxy.report()))

    async def _ask(self, question: TokenQuestion) -> TokenAnswer:
        """Ask the AWS API to check or issue an IAM token, and wait for the answer.

        An unanswered question is repeated on the next connection.
        """
        if self._writer:
            with suppress(ConnectionError):
                await self._writer.drain()
        question.id, answer = next(self._ids), asyncio.Future[TokenAnswer]()
        self._questions[question.id] = question, answer
        try:
            self._send(FromProxy(question=question))
            return await answer
        finally:
            del self._questions[question.id]

    def _send(self, message: FromProxy) -> None:
        if self._writer and not self._writer.is_closing():
            self._writer.write(delimited.encode(message))


@contextmanager
def _listener(path: Path) -> Iterator[socket.socket]:
    with bind(path) as listener:
        listener.listen()
        listener.setblocking(False)
        try:
            yield listener
        finally:
            path.unlink(missing_ok=True)


async def _run(path: Path | None) -> None:
    async with task_group() as tasks:
        link = _ApiLink(tasks)
        work = link.listen(path) if path else link.serve(socket.socket(fileno=0))
        serving = tasks.spawn(work, "link")
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, serving.cancel)
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, link.end_sessions)
        await asyncio.wait([serving])
        await tasks.end()


if __name__ == "__main__":
    _path = Path(sys.argv[1]) if sys.argv[1:] else None
    if not (_path.suffix == ".sock" if _path else stat.S_ISSOCK(fstat(0).st_mode)):
        sys.exit("The AWS API starts this program, for `aws rds create-db-proxy`.")
    encrypt_stderr()
    logs.start("proxy")
    allow_open_files()
    gc.freeze()
    uvloop.run(_run(_path))
