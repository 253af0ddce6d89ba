"""The agent's side of `boreal verify`: starts the worker process and relays its events.

The work grows with the database, and must not block the event loop that acknowledges commits and
renews the lease.
"""

from __future__ import annotations

import asyncio
import pickle
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager

from boreal.errors import ProcessFailed
from boreal.rpc.edge import error_from_wire
from boreal.rpc.frames import FrameReader
from boreal.rpc.generated import common_pb2, compute_pb2
from boreal_launcher import AS_MODULE
from compute_node.verify.job import VerifyJob
from compute_node.verify.process import FAILURE

_READ_BYTES = 64 * 1024
_STOP_S = 5.0


async def run_worker(job: VerifyJob) -> AsyncGenerator[compute_pb2.VerifyEvent]:
    """Yield the worker's events, ending with the summary. Raises the worker's error."""
    async with _process(job) as answers:
        frames = FrameReader("verify")
        while data := await answers.read(_READ_BYTES):
            for body in frames.feed(data):
                if body.startswith(FAILURE):
                    raise error_from_wire(common_pb2.Error.FromString(body[1:]))
                event = compute_pb2.VerifyEvent.FromString(body[1:])
                yield event
                if event.HasField("summary"):
                    return
    raise ProcessFailed("the verify worker exited early; see the instance's log")


@asynccontextmanager
async def _process(job: VerifyJob) -> AsyncIterator[asyncio.StreamReader]:
    """Start the worker and yield its stdout. It exits when its stdin closes."""
    process = await asyncio.create_subprocess_exec(
        *AS_MODULE,
        "compute_node.verify.process",
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    if process.stdin is None or process.stdout is None:
        raise ProcessFailed("the verify worker has no pipes")
    try:
        process.stdin.write(pickle.dumps(job))
        yield process.stdout
    finally:
        process.stdin.close()
        try:
            async with asyncio.timeout(_STOP_S):
                await process.wait()
        except TimeoutError:
            process.kill()
            await process.wait()
        await process.stdout.read()  # reading to EOF closes the pipe
