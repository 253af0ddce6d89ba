"""`python -m lab.deployments.probe`: queries a containerized cluster from inside a container.

There it has a certificate, and reaches the leading control plane. It answers each
line of JSON with one, and exits at the end of its input, also if its runner is killed.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from pathlib import Path

from boreal.client.control import ControlClient, RemoteCluster, connect
from boreal.errors import BorealError
from boreal.operations import status
from boreal.rpc.edge import error_to_wire
from boreal.rpc.identity import Identity
from lab.deployments.control_connection import compare


async def _answer(place: RemoteCluster, remote: ControlClient, request: list[str]) -> object:
    match request:
        case ["failover", target]:
            return (await remote.failover(target)).writer
        case ["verify"]:
            differing, summary = await compare(remote)
            return differing, summary and summary.SerializeToString().hex()
        case _:
            return status.to_json(await status.gather_by(place, remote))


async def _serve() -> None:
    identity = Identity.load(Path(os.environ["BOREAL_TLS_DIR"]))
    place = RemoteCluster(control_address="control:7000", identity=identity)
    async with connect(place) as remote:
        while line := await asyncio.to_thread(sys.stdin.readline):
            try:
                reply = {"answer": await _answer(place, remote, json.loads(line))}
            except BorealError as error:
                reply = {"error": error_to_wire(error).SerializeToString().hex()}
            sys.stdout.write(json.dumps(reply) + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    asyncio.run(_serve())
