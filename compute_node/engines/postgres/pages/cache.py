"""Eviction: keeps the pages in PGDATA within a size limit.

Eviction punches holes into files that PostgreSQL has open; the shim refetches a hole from storage.
It must never remove a byte that storage would not bring back. Only main forks of permanent user
relations are evicted. Exempt are visibility maps, free space maps and init forks; unlogged and
temporary relations, which storage does not have; one-block files, which may be sequences whose last
values are not in the WAL; and initdb's catalogs, which every session needs. One round on a writer:

1. Read some runs of blocks and keep a digest of each.
2. Leave out the runs that an open transaction may have changed (`pages.eviction_horizon`).
3. Take the WAL insert position S. Wait until S is durable and indexed by enough storage nodes, and
   advance the read point to S.
4. Raise the invalidation count (`pages.invalidations`), so that no prefetched page is used.
5. Lock each run against PostgreSQL's writes, read it again, and punch it if it is unchanged.

Why nothing is lost. Let F be the content of an evicted block.

- F is in the WAL below S. PostgreSQL inserts WAL before it writes a page. The exceptions (index
  builds, CREATE DATABASE by file copy) insert it before their transaction ends, which precedes S.
  PD_ALL_VISIBLE does not move the page LSN, but is logged while the page is locked. Unlogged state
  (cmin and cmax, speculative tokens, B-tree cycle ids) serves only transactions and vacuums that
  have ended. Hint bits and LP_DEAD marks are lost and set again, as on any standby.
- Changes newer than F are in dirty buffers and will be written. A write between steps 1 and 5
  changes the digest, one during step 5 waits for the lock, and a later one fills the hole. So a
  block missed later has not changed since F, and is F at any LSN from S on. Clean buffers that
  hold F remain usable.
- A read concurrent with the punch could see half of F. The shim detects that by the eviction count,
  which is odd meanwhile and different afterwards, and reads again.
- A file dropped, truncated or recreated since step 1 has another inode or content. A truncation
  between the comparison and the punch leaves only zeros to punch.
- A checkpoint writes only dirty buffers, and needs no file to be complete.

A reader has no writing transactions, and reads at the replay LSN. A page may be written while its
record is still being replayed. So instead of steps 2 and 3 we wait until replay has advanced or is
waiting for WAL; then F is in the WAL below the replay LSN. Nothing is evicted during a promotion.
While F is in the file, redo skips no record of its block. Once F is gone it may, and then the
last-written LSN makes an older copy stale (`pages.service`). If redo saw F just before the punch,
it replays the record, and misses the block like any other process.

The limit is soft: pages arrive between rounds, and dirty or possibly uncommitted ones stay. Victims
are chosen by a clock hand over all files, not by use, because pages in use are in shared buffers.
A bulk load can outrun eviction. So each round tells the shim how much the files may still grow, and
the shim delays any further growth, however long the round takes. That backpressure is lifted while
there is too little to evict.
"""

from __future__ import annotations

import asyncio
import ctypes
import fcntl
import os
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, suppress
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from typing import LiteralString, NamedTuple, NoReturn, Protocol

import psycopg
from cryptography.hazmat.primitives.poly1305 import Poly1305

from boreal.concurrency.tasks import Backoff
from boreal.concurrency.threads import in_thread
from boreal.errors import BorealError, NotNow, StaleEpoch
from boreal.observability import logs
from boreal.types import PAGE_BYTES, Fork, Lsn, RelationFork
from compute_node.engines.postgres.pages.catalog_prefetch import FIRST_NORMAL_OID
from compute_node.engines.postgres.pages.eviction_horizon import (
    EvictionHorizon,
    OpenTransactions,
    PageLsns,
    newest_lsns,
)
from compute_node.engines.postgres.pages.invalidations import InvalidationCounter
from compute_node.engines.postgres.pages.storage_reads import StorageReads
from compute_node.engines.postgres.server.pgdata import RelationFile, relation_files, relation_path
from compute_node.engines.postgres.server.server import Connection, Postgres, make_durable
from compute_node.incarnation import Incarnation, IncarnationState
from compute_node.shipping.read_point import await_servable
from compute_node.storage.volume_client import VolumeClient

_MIN_CHECK_S, _MAX_CHECK_S = 0.1, 30.0
_CHECK_DUTY_RATIO = 10
"""The least ratio of the interval between checks of the cache's size to the duration of a check."""
_FASTEST_GROWTH_BYTES_PER_S = 1 << 30
"""The fastest assumed growth of the cache. The next check comes before that could fill it."""
_BLOCKED_PAUSE_S = 0.5
_FAILED_PAUSE_S = 5.0
_LOW_WATER = 0.9
"""The share of the cache's limit down to which eviction continues."""
_LAG_SHARE, _MIN_LAG_BYTES = 0.1, 16 << 20
"""The margins over the cache's limit, as a fraction of it and in bytes, at which backpressure on
PostgreSQL's writes begins. Both must be exceeded.
"""
_RUN_BYTES = 16 * PAGE_BYTES
_ROUND_BYTES = 1 << 30
_SKIPPED_BYTES = 128 << 20
"""The most bytes of unevictable pages that one round of eviction scans."""
_REPLAY_TIMEOUT_S = 60.0
_FIRST_POLL_S, _LAST_POLL_S = 0.01, 0.5

_FALLOC_FL_KEEP_SIZE = 0x01
_FALLOC_FL_PUNCH_HOLE = 0x02
_F_OFD_SETLK = 37
_FLOCK = struct.Struct("@hhqqi4x")  # struct flock, fcntl(2), on 64-bit Linux
_BLOCKS_BYTES = 512
"""The unit of `st_blocks` in bytes, which is the same on every file system (stat(2))."""

_REPLAY: LiteralString = """
    select pg_last_wal_replay_lsn() - '0/0', exists (
        select from pg_stat_activity where backend_type = 'startup' and wait_event in
            ('RecoveryWalStream', 'RecoveryWalAll', 'RecoveryRetrieveRetryInterval'))"""

_DIGEST_KEY = os.urandom(32)

_log = logs.Log()
_libc = ctypes.CDLL(None, use_errno=True)
_libc.fallocate.argtypes = [ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64]


class Role(Protocol):
    """The operations that a round of eviction needs, which differ between the writer and a
    reader.
    """

    async def horizon(self) -> EvictionHorizon:
        """Return the LSN limits up to which the pages already read from the local files may be
        evicted.
        """

    async def sync_storage(self) -> bool:
        """Wait until storage can serve the pages that were chosen for eviction.

        Returns False if the instance's role has changed meanwhile.
        """


class _Candidate(NamedTuple):
    """A run of blocks chosen for eviction, with a digest of its content at that time."""

    file: RelationFile
    inode: int
    offset: int
    length: int
    digest: bytes
    lsns: PageLsns


class RelationFiles:
    """Measures a data directory's relation files, and evicts pages from them. All methods block."""

    def __init__(self, path: Path, on_change: Callable[[], None] = lambda: None) -> None:
        self._path = path
        self._on_change = on_change
        self._hand: tuple[str, int] = ("", 0)

    def local_bytes(self) -> int:
        """The disk space of all relation files."""
        blocks = 0
        for directory in (self._path / "global", *(self._path / "base").glob("[0-9]*")):
            with suppress(FileNotFoundError), os.scandir(directory) as entries:
                for entry in entries:
                    with suppress(FileNotFoundError):
                        blocks += entry.stat().st_blocks if entry.name[0].isdigit() else 0
        return blocks * _BLOCKS_BYTES

    def choose(self, wanted_bytes: int, horizon: EvictionHorizon) -> list[_Candidate]:
        """Choose evictable runs of blocks, of at least `wanted_bytes` in total if there are enough.

        The search continues where the last one ended, like a clock hand.
        """
        chosen: list[_Candidate] = []
        skipped_bytes = 0
        files = sorted(self._evictable(), key=lambda file: file.path)
        path, offset = self._hand
        ahead = [(file, offset if file.path == path else 0) for file in files if file.path >= path]
        behind = [(file, 0) for file in files if file.path <= path]
        for number, (file, start) in enumerate((*ahead, *behind)):
            for inode, at, content in self._runs(file, start):
                if number >= len(ahead) and (file.path, at) >= (path, offset):
                    return chosen
                if horizon.allows(file.fork.database, lsns := newest_lsns(content)):
                    chosen.append(_Candidate(file, inode, at, len(content), _digest(content), lsns))
                    wanted_bytes -= len(content)
                else:
                    skipped_bytes += len(content)
                self._hand = file.path, at + _RUN_BYTES
                if wanted_bytes <= 0 or skipped_bytes >= _SKIPPED_BYTES:
                    return chosen
        return chosen

    def punch(self, candidates: list[_Candidate]) -> int:
        """Punch holes over the chosen block ranges that are still unchanged; return the bytes
        freed.
        """
        freed = 0
        for file, mine in groupby(candidates, key=attrgetter("file")):
            if self._is_unlogged(file.fork):
                continue  # made unlogged by a transaction that has ended since
            try:
                descriptor = os.open(self._path / file.path, os.O_RDWR | os.O_CLOEXEC)
            except FileNotFoundError:
                continue
            try:
                inode = os.fstat(descriptor).st_ino
                freed += sum(_punch(descriptor, one) for one in mine if one.inode == inode)
            finally:
                os.close(descriptor)
        self._on_change()
        return freed

    def _evictable(self) -> Iterator[RelationFile]:
        for file in relation_files(self._path):
            fork = file.fork
            if (
                fork.fork is Fork.MAIN
                and fork.database != 0
                and fork.relation >= FIRST_NORMAL_OID
                and not self._is_unlogged(fork)
            ):
                yield file

    def _is_unlogged(self, fork: RelationFork) -> bool:
        return (self._path / relation_path(fork._replace(fork=Fork.INIT), 0)).exists()

    def _runs(self, file: RelationFile, start: int) -> Iterator[tuple[int, int, bytes]]:
        """Yield (inode, offset, whole pages) for each block range of `file` that has data, from the
        offset `start` on.
        """
        try:
            descriptor = os.open(self._path / file.path, os.O_RDONLY | os.O_CLOEXEC)
        except FileNotFoundError:
            return
        try:
            status = os.fstat(descriptor)
            if status.st_size <= PAGE_BYTES and file.segment == 0:
                return
            for offset in _data_runs(descriptor, start):
                content = os.pread(descriptor, _RUN_BYTES, offset)
                if length := len(content) - len(content) % PAGE_BYTES:
                    yield status.st_ino, offset, content[:length]
        finally:
            os.close(descriptor)


def _data_runs(descriptor: int, start: int) -> Iterator[int]:
    """Yield the offset of each aligned range of `_RUN_BYTES` that has data, from `start` on."""
    while True:
        try:
            start = os.lseek(descriptor, start, os.SEEK_DATA)
        except OSError:  # ENXIO: nothing but a hole is left
            return
        start -= start % _RUN_BYTES
        yield start
        start += _RUN_BYTES


def _digest(content: bytes) -> bytes:
    """Hash pages with Poly1305, which is several times as fast as SHA-1, to detect a later change.

    One key will do, because no digest is revealed.
    """
    return Poly1305.generate_tag(_DIGEST_KEY, content)


def _punch(descriptor: int, candidate: _Candidate) -> int:
    """Punch a hole over a block range that was chosen for eviction, and return the bytes freed.

    The range is skipped if it has changed since, or is being written.
    """
    offset, length = candidate.offset, candidate.length
    try:
        _lock(descriptor, fcntl.F_WRLCK, offset, length)
    except BlockingIOError:
        return 0  # being written
    try:
        if _digest(os.pread(descriptor, length, offset)) != candidate.digest:
            return 0
        punch_hole(descriptor, offset, length)
    finally:
        _lock(descriptor, fcntl.F_UNLCK, offset, length)
    return length


def punch_hole(descriptor: int, offset: int, length: int) -> None:
    """Deallocate a byte range, which then reads as zeros. Raises OSError."""
    if _libc.fallocate(descriptor, _FALLOC_FL_PUNCH_HOLE | _FALLOC_FL_KEEP_SIZE, offset, length):
        raise OSError(ctypes.get_errno(), "cannot punch a hole into a relation file")


def _lock(descriptor: int, how: int, offset: int, length: int) -> None:
    """Lock or unlock a byte range of a file. Raises BlockingIOError if another process holds it."""
    fcntl.fcntl(descriptor, _F_OFD_SETLK, _FLOCK.pack(how, os.SEEK_SET, offset, length, 0))


class BoundedCache:
    """Keeps the relation files of one PostgreSQL within `limit_bytes`."""

    def __init__(
        self, files: RelationFiles, invalidations: InvalidationCounter, limit_bytes: int
    ) -> None:
        self._files = files
        self._invalidations = invalidations
        self._limit_bytes = limit_bytes
        self.evicted_bytes = 0
        self.is_over = False
        """Whether the last round of eviction found the relation files above the size limit."""
        self.pause_s = _MIN_CHECK_S
        """The time to wait before the next round of eviction."""

    async def shrink(self, role: Role) -> None:
        """Run one round of eviction."""
        began, grown_bytes = time.monotonic(), self._invalidations.grown_bytes
        room = self._limit_bytes - await in_thread(self._files.local_bytes)
        least_s = max(_MIN_CHECK_S, _CHECK_DUTY_RATIO * (time.monotonic() - began))
        self.pause_s = min(max(least_s, room / _FASTEST_GROWTH_BYTES_PER_S), _MAX_CHECK_S)
        self.is_over = room < 0
        allowed_bytes = room + max(int(_LAG_SHARE * self._limit_bytes), _MIN_LAG_BYTES)
        if allowed_bytes > 0:
            self._invalidations.growth_limit = grown_bytes + allowed_bytes
        if room > self._limit_bytes // 2:
            return
        horizon = await role.horizon()  # also below the limit, to learn when transactions begin
        if self.is_over:
            wanted = min(int((1 - _LOW_WATER) * self._limit_bytes) - room, _ROUND_BYTES)
            chosen = await in_thread(self._files.choose, wanted, horizon)
            if allowed_bytes <= 0:
                can_catch_up = 2 * sum(each.length for each in chosen) > wanted
                self._invalidations.growth_limit = grown_bytes if can_catch_up else None
            freed = await self._evict(chosen, role)
            self.evicted_bytes += freed
            self.pause_s = 0 if freed else max(self.pause_s, _BLOCKED_PAUSE_S)

    def end_backpressure(self) -> None:
        """Let the files grow freely. Call it when their growth would start no round of eviction."""
        self._invalidations.growth_limit = None

    async def _evict(self, chosen: list[_Candidate], role: Role) -> int:
        horizon = await role.horizon()  # a transaction may have begun while they were read
        allowed = [each for each in chosen if horizon.allows(each.file.fork.database, each.lsns)]
        if not (allowed and await role.sync_storage()):
            return 0
        with self._invalidations.evicting():
            return await in_thread(self._files.punch, allowed)


# --- waiting until storage has the pages ---


async def sync_writer(connection: Connection, storage: VolumeClient, reads: StorageReads) -> None:
    """Wait until storage can serve all of the writer's WAL so far, and advance the read point to
    it.

    Raises NotNow if the storage nodes take too long.
    """
    durable = await make_durable(connection)
    await await_servable(storage, durable)
    reads.advance_read_point(durable)


async def sync_reader(connection: Connection) -> None:
    """Wait until the record that is being replayed now has been replayed. Raises NotNow."""
    backoff = Backoff(_FIRST_POLL_S, _LAST_POLL_S)
    try:
        async with asyncio.timeout(_REPLAY_TIMEOUT_S):
            first, _ = await _replay(connection)
            while await _replay(connection) == (first, False):
                await backoff.wait()
    except TimeoutError:
        raise NotNow("replay is stalled") from None


async def _replay(connection: Connection) -> tuple[Lsn, bool]:
    row = await (await connection.execute(_REPLAY)).fetchone()
    if row is None or row[0] is None:
        return Lsn(0), False
    return Lsn(int(str(row[0]))), bool(row[1])


class Evictor:
    """Runs the rounds of cache eviction for one PostgreSQL, reader or writer. Implements `Role`."""

    def __init__(
        self,
        postgres: Postgres,
        storage: VolumeClient,
        reads: StorageReads,
        incarnation: Incarnation,
    ) -> None:
        self._postgres = postgres
        self._storage = storage
        self._reads = reads
        self._incarnation = incarnation
        self._state = incarnation.state
        """The incarnation's state at the start of the current round."""
        self._transactions: OpenTransactions | None = None
        self._session = AsyncExitStack()
        self._connection: Connection | None = None
        """The session for the evictor's queries, kept between rounds while PostgreSQL writes."""

    async def run(self, cache: BoundedCache, last_write_ns: Callable[[], int]) -> NoReturn:
        """Run rounds of eviction until cancelled. Raises StaleEpoch."""
        checked_ns = -1
        async with self._session, AsyncExitStack() as on_exit:
            on_exit.callback(cache.end_backpressure)
            while True:
                self._state = self._incarnation.state
                serves = self._state in {IncarnationState.READER, IncarnationState.WRITER}
                try:
                    written_ns = last_write_ns()
                    if serves and (cache.is_over or written_ns != checked_ns):
                        await cache.shrink(self)
                        checked_ns = written_ns
                    else:
                        if not serves:
                            cache.end_backpressure()
                            checked_ns = -1
                        await self._disconnect()
                        await asyncio.sleep(_MIN_CHECK_S)
                except StaleEpoch:
                    raise
                except (BorealError, OSError, psycopg.Error) as error:
                    _log.warning("the cache's size limit is not enforced", reason=str(error))
                    cache.end_backpressure()
                    await self._disconnect()
                    await asyncio.sleep(_FAILED_PAUSE_S)
                await asyncio.sleep(cache.pause_s)

    async def horizon(self) -> EvictionHorizon:
        """Return the horizon that says which pages may be evicted. A reader's allows all."""
        if self._state is not IncarnationState.WRITER:
            return EvictionHorizon()
        self._transactions = self._transactions or OpenTransactions(self._reads.first_read_point)
        return await self._transactions.sample(await self._connected())

    async def sync_storage(self) -> bool:
        """Wait until storage can serve the pages that were chosen for eviction.

        Returns False if the instance's role has changed meanwhile.
        """
        if self._state is IncarnationState.WRITER:
            await sync_writer(await self._connected(), self._storage, self._reads)
        else:
            await sync_reader(await self._connected())
        return self._incarnation.state is self._state

    async def _connected(self) -> Connection:
        if self._connection is None:
            self._connection = await self._session.enter_async_context(self._postgres.connect())
        return self._connection

    async def _disconnect(self) -> None:
        self._connection = None
        await self._session.aclose()
