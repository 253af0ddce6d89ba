"""The reader's side of the Follow call: learns its replication source, and the GTIDs of LSNs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NoReturn, Protocol

from boreal.concurrency.tasks import task_group
from boreal.errors import BorealError, NotWriter, UnknownOutcome
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import compute_pb2_grpc
from boreal.rpc.generated.compute_pb2 import BinlogSource, FollowerReport
from boreal.rpc.request_streams import keep_peer_status
from boreal.types import Lsn
from compute_node.engines.mysql.replication.publisher import KEEPALIVE_S

_SILENCE_S: Final = 3 * KEEPALIVE_S
_REPORT_S: Final = 0.2
_IDLE_REPORT_S: Final = 5.0
_RETRY_S: Final = 0.1

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """A reader's replication source: the writer's server, or the reader's own agent."""

    host: str
    port: int
    password: str = field(repr=False)
    local: bool = False
    """Whether the source is the reader's agent, which speaks no TLS and sends no heartbeats."""
    suspended: bool = False
    """Whether an injected failure has suspended this reader's replication."""
    relay_port: int = 0
    """The loopback port through which the server reaches the source; 0 if it does so directly."""


class Receiver(Protocol):
    """The reader's callbacks for what arrives on the Follow call."""

    def following(self, source: Source | None) -> None:
        """Take note of the binlog source to replicate from; None when the Follow call has ended."""

    def marked(self, lsn: Lsn, gtids: str) -> None:
        """Take note that the set `gtids` has every commit up to the durable `lsn`."""


class Follower:
    """Keeps a Follow call open to the agent of the current writer."""

    def __init__(self, receiver: Receiver, report: Callable[[], FollowerReport]) -> None:
        self._receiver = receiver
        self._report = report
        self._address: str | None = None
        self._moved = asyncio.Event()
        self._report_due = asyncio.Event()

    def writer_at(self, address: str | None) -> None:
        """Follow the writer whose agent listens at HOST:PORT; None: there is none."""
        if address != self._address:
            _log.info("writer to follow", was=self._address, now=address)
            self._address = address
            self._moved.set()

    def report_soon(self) -> None:
        """Send the writer a report soon, because the reader's progress has changed."""
        self._report_due.set()

    async def run(self) -> NoReturn:
        """Follow the current writer, reconnecting after errors, until cancelled."""
        while True:
            self._moved.clear()
            async with task_group() as tasks:
                if self._address is not None:
                    tasks.spawn(self._keep_following(self._address), "follow")
                await self._moved.wait()
                await tasks.end()

    async def _keep_following(self, address: str) -> NoReturn:
        last_code = NotWriter.__name__
        async with open_channel(address) as channel:
            stub = compute_pb2_grpc.ComputeStub(channel)
            while True:
                try:
                    await self._stream(stub, address)
                except BorealError as error:
                    if error.code != last_code:
                        _log.info("the writer's stream ended", writer=address, why=str(error))
                    last_code = error.code
                await asyncio.sleep(_RETRY_S)

    async def _stream(self, stub: compute_pb2_grpc.ComputeAsyncStub, address: str) -> None:
        """Run one Follow call to its end. UnknownOutcome if the writer falls silent."""
        loop, host = asyncio.get_running_loop(), address.rpartition(":")[0].strip("[]")
        with calling(address, "Follow"):
            call = keep_peer_status(stub.Follow(self._reports()))
            try:
                async with asyncio.timeout(_SILENCE_S) as timeout:
                    async for piece in call:
                        timeout.reschedule(loop.time() + _SILENCE_S)
                        if piece.HasField("source"):
                            self._receiver.following(_source(host, piece.source))
                        if piece.durable_lsn:
                            self._receiver.marked(Lsn(piece.durable_lsn), piece.gtids)
            except TimeoutError:
                raise UnknownOutcome(f"{address} was silent for {_SILENCE_S} s") from None
            finally:
                call.cancel()
                self._receiver.following(None)

    async def _reports(self) -> AsyncIterator[FollowerReport]:
        while True:
            self._report_due.clear()
            yield self._report()
            await asyncio.sleep(_REPORT_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(_IDLE_REPORT_S):
                    await self._report_due.wait()


def _source(host: str, told: BinlogSource) -> Source:
    return Source(host=host, port=told.port, password=told.password, suspended=told.suspended)
