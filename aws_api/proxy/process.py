"""The process of one proxy: its start, its restarts and the messages to and from it."""

from __future__ import annotations

import asyncio
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NoReturn

from boreal.observability import logs
from boreal.rpc import delimited
from boreal.rpc.generated.proxy_pb2 import (
    FromProxy,
    ProxyConfig,
    ProxyReport,
    TokenAnswer,
    TokenQuestion,
    ToProxy,
)

_STOP_S: Final = 3.0
_RESTART_S: Final = 0.5

_log = logs.Log()


class ProxyProcess:
    """`run` keeps it running. The process ends when its socket closes, so it is never orphaned."""

    def __init__(
        self,
        answer: Callable[[TokenQuestion], TokenAnswer],
        on_report: Callable[[ProxyReport], None],
    ) -> None:
        self._answer = answer
        self._on_report = on_report
        self._config = ProxyConfig()
        self._writer: asyncio.StreamWriter | None = None
        self._applied = asyncio.Event()
        self.report: ProxyReport | None = None
        """The last one of the running process."""

    def configure(self, config: ProxyConfig) -> None:
        """Send a configuration, unless the process has it."""
        config.version = self._config.version
        if config != self._config:
            config.version += 1
            self._config = config
            self._applied.clear()
            self._send(ToProxy(config=config))

    async def applied(self) -> None:
        """Wait until the last configuration is in force."""
        await self._applied.wait()

    async def run(self) -> NoReturn:
        """Call `configure` first. When this is cancelled, the process is stopped."""
        while True:
            try:
                _log.warning("a proxy has ended", exit_code=await self._run_once())
            except Exception as error:  # noqa: BLE001 - nothing else would restart it
                _log.error("a proxy cannot run", exc_info=error)
            await asyncio.sleep(_RESTART_S)

    async def _run_once(self) -> int | None:
        ours, theirs = socket.socketpair()
        reader, writer = await asyncio.open_connection(sock=ours)
        process = None
        try:
            with theirs:
                command = (sys.executable, "-P", "-m", "db_proxy")
                process = await asyncio.create_subprocess_exec(*command, stdin=theirs.fileno())
            self._writer = writer
            self._send(ToProxy(config=self._config))
            while message := await delimited.read(reader, FromProxy):
                self._handle(message)
        finally:
            self._writer = self.report = None
            writer.transport.abort()
            if process:
                await _await_end(process)
        return process.returncode

    def _handle(self, message: FromProxy) -> None:
        if message.HasField("question"):
            self._send(ToProxy(answer=self._answer(message.question)))
            return
        self._on_report(message.report)
        self.report = message.report
        if message.report.version == self._config.version:
            self._applied.set()

    def _send(self, message: ToProxy) -> None:
        if self._writer and not self._writer.is_closing():
            self._writer.write(delimited.encode(message))


async def _await_end(process: asyncio.subprocess.Process) -> None:
    try:
        await asyncio.wait_for(process.wait(), _STOP_S)
    except TimeoutError:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
