"""Goal: the writer asks for prompt reports exactly while a remote_apply commit is in progress.

Method: a real agent on six storage nodes. The test is a reader that replays only when it chooses.
"""

import asyncio

import pytest

from boreal.rpc.edge import open_channel
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc
from tests.support.compute_node.agent_kit import cluster
from tests.support.waiting import TIMEOUT_S, until_async

pytestmark = pytest.mark.long


class ScriptedReader:
    """It reports after every piece. Unless it `is_stuck`, it has replayed that piece."""

    def __init__(self):
        self.is_stuck = False
        self.unawaited = False

    async def run(self, call, volume):
        report = compute_pb2.FollowerReport(instance="db-2", volume=volume)
        while True:
            await call.write(report)
            piece = await call.read()
            self.unawaited = piece.unawaited
            if not self.is_stuck:
                report.replay_lsn = piece.durable_lsn


async def test_pieces_are_awaited_during_each_kind_of_remote_apply_commit():
    async with cluster() as made:
        made.control.settings["max_prepared_transactions"] = "10"
        writer, reader = await made.begin("db-1"), ScriptedReader()
        async with (
            open_channel(f"127.0.0.1:{writer.port}") as channel,
            await writer.connect() as client,
        ):
            call = compute_pb2_grpc.ComputeStub(channel).Follow()
            following = asyncio.create_task(reader.run(call, made.control.status("db-1").volume))
            try:
                await client.execute("create table t (i int)")
                await client.execute("begin; insert into t values (1); prepare transaction 'p'")
                await client.execute("set synchronous_commit = remote_apply")
                for statement in ("insert into t values (2)", "commit prepared 'p'"):
                    await until_async(lambda: reader.unawaited)
                    reader.is_stuck = True
                    commit = asyncio.create_task(client.execute(statement))
                    await until_async(lambda: not reader.unawaited)
                    reader.is_stuck = False
                    await asyncio.wait_for(commit, TIMEOUT_S)
                await until_async(lambda: reader.unawaited)
            finally:
                following.cancel()
                await asyncio.gather(following, return_exceptions=True)
