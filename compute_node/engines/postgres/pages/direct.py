"""Direct lines: a PostgreSQL process reads its pages from a storage node itself.

The way through the agent costs a page more than the node does. So a process that keeps missing is
lent a connection (`boreal.rpc.direct`). The agent still decides. It chooses the node, and says on a
board, a file that all processes map, what `StorageReads` would know:

- the writer's read point; a reader asks at its replay LSN;
- which relations may have been cut since. Their pages are asked of the agent.

A cut is on the board before it is acknowledged. It is wiped after the read point has passed it, and
a process looks at the cut first. So nobody reads a relation as of before its cut. Whatever a line
does not deliver at once is asked of the agent, too.
"""

from __future__ import annotations

import asyncio
import ctypes
import mmap
import os
import socket
import time
from collections.abc import Iterable
from hashlib import sha256
from pathlib import Path
from typing import Final, NamedTuple, NoReturn

from boreal.engines.postgres.binaries import Account
from boreal.errors import BorealError
from boreal.observability import logs
from boreal.rpc import framed_streams
from boreal.rpc.direct import DOOR, NOTICE, NOTICE_S, OPENING
from boreal.rpc.edge import own_identity
from boreal.types import InstanceName, Lsn, NodeName, RelationFork
from boreal.waiting import until_beat_s
from compute_node.storage.client import VolumeEpoch
from compute_node.storage.read_path import AVOID_S
from compute_node.storage.volume_client import VolumeClient

PATIENCE_MS: Final = 50
"""So long a process waits for its line."""
FAR_MISSES: Final = 6
"""A far line costs as much as so many misses through the agent. Who had fewer gets none."""
_DIAL_PATIENCES: Final = 4
_CUT_SLOTS: Final = 16384
_MANY_PAGES: Final = 16
_PROCESSORS_A_NODE: Final = 3
"""A page process serves about as many misses as two backends make."""

_log = logs.Log()


class Tally(ctypes.Structure):
    """What the processes count of the answers on their lines. Only ever grows."""

    _fields_ = (
        ("pages", ctypes.c_uint64),
        ("zeros", ctypes.c_uint64),
        ("sum_us", ctypes.c_uint64),
        ("took", ctypes.c_uint64 * 65),  # as boreal.observability.histogram.Durations counts
    )


class _Layout(ctypes.Structure):
    """direct.c: struct board."""

    _fields_ = (
        ("read_point", ctypes.c_uint64),
        ("patience_ms", ctypes.c_int64),
        ("tally", Tally),
        ("cut", ctypes.c_bool * _CUT_SLOTS),
    )


class Board:
    """The agent's side of the file beside the page socket. To be made before PostgreSQL starts."""

    def __init__(self, page_socket: Path, account: Account) -> None:
        path = page_socket.with_name(f"{page_socket.name}.board")
        path.unlink(missing_ok=True)  # what is left of a former PostgreSQL keeps its own
        path.touch(0o600)
        account.own(path)
        with path.open("r+b") as file:
            file.write(bytes(ctypes.sizeof(_Layout)))  # no holes, which a full disk could not fill
            file.flush()
            self._shown = _Layout.from_buffer(mmap.mmap(file.fileno(), 0))
        self._shown.patience_ms = PATIENCE_MS
        self._cut: set[int] = set()
        self.tally: Tally = self._shown.tally

    def cut(self, fork: RelationFork) -> None:
        """The writer is about to cut this fork."""
        slot = fork.relation % _CUT_SLOTS
        self._cut.add(slot)
        self._shown.cut[slot] = True

    def read_at(self, read_point: Lsn, cut: Iterable[RelationFork]) -> None:
        """The writer's pages are read there, which shows every cut but of these forks."""
        self._shown.read_point = read_point
        os.sched_yield()  # Python has no other barrier, and not every processor keeps the order
        before, self._cut = self._cut, {fork.relation % _CUT_SLOTS for fork in cut}
        for slot in before - self._cut:
            self._shown.cut[slot] = False


class Line(NamedTuple):
    """A connection to be lent."""

    node: NodeName
    socket: socket.socket
    ticket: bytes = b""
    """Of a far one."""


class DirectConnections:
    """Makes direct lines, to no more nodes than the machine can keep busy.

    Each further node would bring its own copy of the same pages into memory.
    """

    def __init__(self, fleet: VolumeClient, instance: InstanceName, *, spread: int = 0) -> None:
        """`spread`: to so many nodes; 0: by the number of processors."""
        self._fleet = fleet
        self._instance = instance
        self._spread = spread or max(len(os.sched_getaffinity(0)) // _PROCESSORS_A_NODE, 1)
        self._made = 0
        self._avoided_until: dict[NodeName, float] = {}

    async def make(self, given_up: NodeName | None, misses: int) -> Line | None:
        """A line for a process with so many misses, but not to the node that was too slow for its
        last one. None if there is none to be had soon."""
        now, fleet = time.monotonic(), self._fleet
        if given_up is not None:
            self._avoided_until[given_up] = now + AVOID_S
        names = [
            name for name in sorted(fleet.with_pages) if self._avoided_until.get(name, 0) < now
        ]
        self._made += 1
        turn = self._made % self._spread
        for name in names[turn:] + names[:turn]:
            if (line := self._open(name)) is not None:
                return Line(name, line)
        if misses < FAR_MISSES or not names or own_identity() is None:
            return None
        return await self._dial(self._far_nodes(names)[turn % len(names)])

    def _far_nodes(self, names: list[NodeName]) -> list[NodeName]:
        """In this instance's own order, so that instances spread over the nodes and each finds its
        pages in the same one's memory. Those known to be slow or away come last."""
        fleet, now = self._fleet, time.monotonic()

        def place(name: NodeName) -> tuple[bool, bytes]:
            health = fleet.page_reads.health(name)
            ails = health.latency_s > 2 * PATIENCE_MS / 1000 or now - health.failed_at < AVOID_S
            return ails, sha256(f"{fleet.volume} {self._instance} {name}".encode()).digest()

        return sorted(names, key=place)

    async def _dial(self, name: NodeName) -> Line | None:
        fleet, within_s = self._fleet, _DIAL_PATIENCES * PATIENCE_MS / 1000
        node = fleet.with_pages[name]
        host, _, port = node.addresses.page_frames.rpartition(":")
        try:
            async with asyncio.timeout(within_s):
                on = VolumeEpoch(fleet.volume, fleet.epoch)
                ticket = await node.grant_line(on, within_s=within_s)
                return Line(name, await framed_streams.dial(host, int(port)), ticket)
        except (BorealError, OSError, ValueError, OverflowError) as error:  # or no such port
            _log.info("no direct line", node=name, why=str(error) or "no answer in time")
            self._avoided_until[name] = time.monotonic() + AVOID_S
            return None

    async def give_notice(self, tally: Tally) -> NoReturn:
        """Tell all near nodes while many pages are read: they share the processors, too."""
        while True:
            before = tally.pages
            await asyncio.sleep(until_beat_s(NOTICE_S / 4))
            if tally.pages - before >= _MANY_PAGES:
                for name in self._fleet.with_pages:
                    if (line := self._open(name, NOTICE)) is not None:
                        line.close()
                await asyncio.sleep(NOTICE_S / 2)

    def _open(self, name: NodeName, request: bytes = b"") -> socket.socket | None:
        fleet, line = self._fleet, None
        host, _, port = fleet.with_pages[name].addresses.page_frames.rpartition(":")
        try:
            if port.isdecimal() and (line := framed_streams.reach(host, int(port), DOOR)):
                line.send(OPENING.pack(fleet.epoch, fleet.volume.encode()) + request)
        except OSError as error:
            _log.info("no direct line", node=name, why=str(error))
            if line is not None:
                line.close()
            return None
        return line
