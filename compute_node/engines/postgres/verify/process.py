"""The main worker of `boreal verify`, run as `python -m compute_node.verify.process`.

It reads a pickled VerifyJob from stdin, and exits early if the agent closes stdin. It writes frames
(`boreal.frames`) to stdout: a kind byte, then a `VerifyEvent` or the final error. It finds
PostgreSQL through its data directory and opens its own connections to storage.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Coroutine, Iterable
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import BinaryIO, NamedTuple, TypeVar

import uvloop

from boreal.errors import ProcessFailed
from boreal.frames import frame
from boreal.observability import logs
from boreal.rpc.edge import error_to_wire, expected, use_identity
from boreal.rpc.generated import compute_pb2, control_pb2
from boreal.rpc.identity import Identity
from boreal.types import Epoch, Lsn, NodeName, VolumeId
from compute_node.engines.postgres.server.admin_session import open_raw_session, open_session
from compute_node.engines.postgres.server.server import Connection, make_durable
from compute_node.engines.postgres.verify.comparison import (
    Difference,
    Finding,
    NotCompared,
    Verification,
    comparison,
)
from compute_node.engines.postgres.verify.targets import catalog_targets, runs, with_storage
from compute_node.storage.volume_client import VolumeClient

EVENT, FAILURE = b"E", b"F"
"""The kinds of frames."""

_T = TypeVar("_T")
_APPLICATION = "boreal_verify"
_NICENESS = 5
"""Commits have priority."""
_RUNS_A_NODE = 2
"""Runs in flight per node, so that no node is idle."""
_PROGRESS_PAGES = 256
_PORT_LINE, _SOCKET_LINE = 3, 4


class VerifyJob(NamedTuple):
    """The worker's input."""

    pgdata: Path
    identity: Path | None
    """The directory of the cluster's certificates; None: no TLS."""
    volume: VolumeId
    epoch: Epoch
    names: tuple[NodeName, ...]
    """The storage nodes to compare; empty: all."""
    members: tuple[control_pb2.StorageNode, ...]


class _Postgres:
    """The running PostgreSQL of a data directory, as its pid file describes it."""

    def __init__(self, path: Path) -> None:
        try:
            lines = (path / "postmaster.pid").read_text().splitlines()
            self._port, self._directory = int(lines[_PORT_LINE]), lines[_SOCKET_LINE]
        except (FileNotFoundError, IndexError) as error:
            raise ProcessFailed("PostgreSQL does not run; verify again once it does") from error

    @asynccontextmanager
    async def connect(self, database: bytes) -> AsyncIterator[Connection]:
        """A superuser connection that returns text as bytes."""
        async with await open_raw_session(
            host=self._directory, port=self._port, application=_APPLICATION, database=database
        ) as connection:
            yield connection

    async def checkpoint(self) -> Lsn:
        """Flush its pages; return a durable LSN that covers them."""
        async with await open_session(
            host=self._directory, port=self._port, application=_APPLICATION
        ) as connection:
            await connection.execute("checkpoint")
            return await make_durable(connection)


async def compare(job: VerifyJob) -> AsyncIterator[compute_pb2.VerifyEvent]:
    """Compare every page of every relation, yielding the events of the Verify call."""
    postgres = _Postgres(job.pgdata)
    storage = VolumeClient(job.volume, job.epoch)
    try:
        await storage.set_members(job.members)
        async with comparison(job.pgdata, postgres.checkpoint, storage, job.names) as verification:
            async for event in _events(verification, postgres, job.pgdata):
                yield event
    finally:
        await storage.close()


async def _events(
    verification: Verification, postgres: _Postgres, pgdata: Path
) -> AsyncIterator[compute_pb2.VerifyEvent]:
    compared = verification.nodes.names
    listed, silent = await catalog_targets(postgres.connect, pgdata)
    sizes, found = await verification.sizes(listed)
    targets, orphans = with_storage(listed, sizes)
    summary = compute_pb2.VerifySummary(
        pages=sum(target.blocks for target in (*targets, *orphans)),
        relations=len({(target.database, target.name) for target in targets}),
        databases=len({target.database for target in targets}),
        nodes=compared,
        orphans=len(orphans),
        orphan_pages=sum(target.blocks for target in orphans),
    )

    def counted(finding: Finding) -> compute_pb2.VerifyEvent:
        if isinstance(finding, Difference):
            summary.differences += 1
        else:
            summary.not_compared += 1
        return finding.event()

    for database, reason in silent.items():
        yield counted(
            NotCompared(database=database, reason=f"its catalogs cannot be read: {reason}")
        )
    for finding in found:
        yield counted(finding)
    done = last_reported = 0
    checks = (verification.check(run) for run in runs((*targets, *orphans)))
    async with aclosing(_concurrently(checks, _RUNS_A_NODE * len(compared))) as checked:
        async for run, found in checked:
            for finding in found:
                yield counted(finding)
            done += run.blocks
            if done - last_reported >= _PROGRESS_PAGES or done == summary.pages:
                last_reported = done
                progress = compute_pb2.VerifyProgress(pages_done=done, pages_total=summary.pages)
                yield compute_pb2.VerifyEvent(progress=progress)
    for name, error in verification.nodes.lost.items():
        reason = f"it was not compared to the end: {error.message}"
        yield counted(NotCompared(node=name, reason=reason))
    summary.lsn = verification.lsn
    yield compute_pb2.VerifyEvent(summary=summary)


async def _concurrently(
    calls: Iterable[Coroutine[None, None, _T]], width: int
) -> AsyncGenerator[_T]:
    """Run the calls, `width` at a time, and yield their results in completion order."""
    running: set[asyncio.Task[_T]] = set()
    try:
        for call in calls:
            running.add(asyncio.create_task(call))
            if len(running) == width:
                done, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    yield task.result()
        for ended in asyncio.as_completed(running):
            yield await ended
    finally:
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)


# --- the process ---------------------------------------------------------------------------------


async def _report(job: VerifyJob, answers: BinaryIO) -> None:
    def write(kind: bytes, body: bytes) -> None:
        answers.write(frame(kind + body))
        answers.flush()

    # In a thread, so that a slow consumer does not block the responses of the nodes.
    try:
        async for event in compare(job):
            await asyncio.to_thread(write, EVENT, event.SerializeToString())
    except Exception as error:  # noqa: BLE001 - the edge: the agent raises it again
        failure = error_to_wire(expected(error))
        await asyncio.to_thread(write, FAILURE, failure.SerializeToString())


async def _abandoned(requests: BinaryIO) -> None:
    """Return when the agent closes stdin."""
    reader = asyncio.StreamReader()
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), requests)
    await reader.read()


async def _run(job: VerifyJob) -> None:
    reporting = asyncio.create_task(_report(job, sys.stdout.buffer))
    abandoned = asyncio.create_task(_abandoned(sys.stdin.buffer))
    await asyncio.wait({reporting, abandoned}, return_when=asyncio.FIRST_COMPLETED)
    for task in (reporting, abandoned):
        task.cancel()
    await asyncio.gather(reporting, abandoned, return_exceptions=True)


def main() -> None:
    """The worker's entry point."""
    os.nice(_NICENESS)
    job = pickle.load(sys.stdin.buffer)  # noqa: S301 - from the agent, this process's parent
    logs.configure("verify")
    if job.identity is not None:
        use_identity(Identity.load(job.identity))
    uvloop.run(_run(job))
