"""A relay between a reader's server and its binlog source, so that the reader lags on request.

MySQL's own SOURCE_DELAY counts only whole seconds. TLS passes through the relay unchanged.
"""

from __future__ import annotations

import asyncio
import math
import socket
import time
from contextlib import closing, suppress
from dataclasses import replace
from typing import Final, NoReturn

from boreal.concurrency.tasks import task_group
from boreal.names import HOST
from boreal.rpc.delay import forward
from compute_node.engines.mysql.replication.follower import Source
from compute_node.replay_delay import ReplayDelay

_CONNECT_S: Final = 5.0
_REPLY_S: Final = 0.25
"""How long after the server's last request the source's bytes count as a reply, and are not
delayed. A login takes many round trips; after asking for the binlog, the server sends nothing.
"""


class DelayingRelay:
    """Relays one replication connection at a time, and delays the binlog in it.

    It listens from its first use until `run` ends, so that no other process gets a port to which
    the server may still send its password.
    """

    def __init__(self, delay: ReplayDelay) -> None:
        self._delay = delay
        self._listener: socket.socket | None = None
        self._needed = asyncio.Event()
        self._source: Source | None = None
        self._request_at = math.inf
        """When the server last sent something on the open connection."""

    @property
    def is_delaying(self) -> bool:
        """Whether the server has logged in through the relay, and receives the binlog."""
        return time.monotonic() - self._request_at > _REPLY_S

    def route(self, source: Source | None) -> Source | None:
        """Return how to reach `source` now: through the relay while a delay is requested."""
        if source is None or not self._delay.seconds:
            return source
        if self._listener is None:
            self._listener = socket.create_server((HOST, 0))
            self._listener.setblocking(False)
            self._needed.set()
        self._source = source
        return replace(source, relay_port=self._listener.getsockname()[1])

    async def run(self) -> NoReturn:
        """Relay the server's connections until cancelled. A new one replaces the last."""
        try:
            await self._needed.wait()
            assert self._listener is not None  # noqa: S101 - for the type checker
            accept = asyncio.get_running_loop().sock_accept
            client, _ = await accept(self._listener)
            while True:
                async with task_group() as tasks:
                    tasks.spawn(self._relay(client), "binlog relay")
                    client, _ = await accept(self._listener)
                    await tasks.end()
        finally:
            if self._listener is not None:
                self._listener.close()

    async def _relay(self, client: socket.socket) -> None:
        def request_delay_s(_size_bytes: int) -> float:
            self._request_at = time.monotonic()
            return 0.0

        def binlog_delay_s(_size_bytes: int) -> float:
            return self._delay.seconds if self.is_delaying else 0.0

        source = self._source
        assert source is not None  # noqa: S101 - for the type checker
        from_server, to_server = await asyncio.open_connection(sock=client)
        try:
            with closing(to_server), suppress(OSError):  # the server connects again
                async with asyncio.timeout(_CONNECT_S):
                    from_source, to_source = await asyncio.open_connection(source.host, source.port)
                with closing(to_source):
                    async with task_group() as tasks:
                        tasks.spawn(forward(from_source, to_server, binlog_delay_s), "binlog")
                        await forward(from_server, to_source, request_delay_s)
                        await tasks.end()
        finally:
            self._request_at = math.inf
