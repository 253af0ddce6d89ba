"""Runs a comparison over all forks, and turns it into the events of the Verify call."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Coroutine, Iterable, Sequence
from contextlib import aclosing

from boreal.rpc.generated import compute_pb2
from compute_node.verify.comparison import Verification
from compute_node.verify.findings import Difference, Finding, NotCompared
from compute_node.verify.targets import Target, runs, with_storage

_RUNS_A_NODE = 2
"""The number of block batches compared at a time for each storage node, so that none is idle."""
_PROGRESS_PAGES = 256


async def events(
    verification: Verification, listed: Sequence[Target], unlisted: Sequence[NotCompared] = ()
) -> AsyncIterator[compute_pb2.VerifyEvent]:
    """Compare the forks that the server lists and any others in storage, and yield Verify events.

    The summary is the last event.
    """
    compared = verification.nodes.names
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

    for finding in (*unlisted, *found):
        yield counted(finding)
    done = last_reported = 0
    checks = (
        verification.check(run) for run in runs((*targets, *orphans), verification.page_bytes)
    )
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


async def _concurrently[T](
    calls: Iterable[Coroutine[None, None, T]], width: int
) -> AsyncGenerator[T]:
    """Run the calls, `width` at a time, and yield their results in completion order."""
    running: set[asyncio.Task[T]] = set()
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
