"""`boreal verify`, as the agent does it: in a process of its own.

What there is to compare grows with the database: catalogs, files, the list of every fork that each
node has, the pages themselves. The agent's event loop acknowledges commits and keeps the writer's
lease, and each of those would hold it up; it only hands on what the other process tells.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager

from boreal.errors import ProcessFailed
from boreal.frames import FrameReader
from boreal.rpc.edge import error_from_wire
from boreal.rpc.generated import common_pb2, compute_pb2
from compute_node.engines.postgres.verify.process import FAILURE, Wanted

_READ_BYTES = 64 * 1024
_STOP_S = 5.0


async def compared(wanted: Wanted) -> AsyncGenerator[compute_pb2.VerifyEvent]:
    """What the process tells, the summary last. Raises the error it ended with."""
    async with _process(wanted) as answers:
        frames = FrameReader("verify")
        while data := await answers.read(_READ_BYTES):
            for body in frames.feed(data):
                if body.startswith(FAILURE):
                    raise error_from_wire(common_pb2.Error.FromString(body[1:]))
                event = compute_pb2.VerifyEvent.FromString(body[1:])
                yield event
                if event.HasField("summary"):
                    return
    raise ProcessFailed("the process that compares has ended before it was done; its log says why")


@asynccontextmanager
async def _process(wanted: Wanted) -> AsyncIterator[asyncio.StreamReader]:
    """Run one; give what it writes. It ends with its standard input."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "compute_node.verify.process"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    if process.stdin is None or process.stdout is None:
        raise ProcessFailed("the comparing process was started without its pipes")
    try:
        process.stdin.write(wanted.lines())
        yield process.stdout
    finally:
        process.stdin.close()
        try:
            async with asyncio.timeout(_STOP_S):
                await process.wait()
        except TimeoutError:
            process.kill()
            await process.wait()
        await process.stdout.read()  # to its end, with which the pipe is closed
