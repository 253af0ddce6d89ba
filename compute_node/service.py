"""The agent's gRPC service (proto/compute.proto)."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

from grpc import aio

from boreal.rpc.generated import compute_pb2, compute_pb2_grpc
from boreal.types import NodeName
from compute_node import pausing
from compute_node.agent import Agent
from compute_node.engines.postgres.server.activity import Activity
from compute_node.verify.run import verify

_Context = aio.ServicerContext[Any, Any]


class ComputeService(compute_pb2_grpc.ComputeServicer):
    """Answers from the agent's state; holds none of its own."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent

    async def GetStatus(
        self, request: compute_pb2.GetComputeStatusRequest, context: _Context
    ) -> compute_pb2.ComputeStatus:
        """What this node reports of itself."""
        return self._agent.status()

    async def Follow(
        self, request_iterator: AsyncIterator[compute_pb2.FollowerReport], context: _Context
    ) -> AsyncIterator[compute_pb2.LogPiece]:
        """Give a reader the log."""
        async for piece in self._agent.publisher.follow(request_iterator):
            yield piece

    async def TakeBundle(
        self, request: compute_pb2.TakeBundleRequest, context: _Context
    ) -> compute_pb2.TakeBundleResponse:
        """Take a bundle now."""
        writer = self._agent.writer
        put = await writer.take_bundle()
        return compute_pb2.TakeBundleResponse(
            end_lsn=writer.bundle_end, bytes_sent=put.bytes_sent, files_sent=put.files_sent
        )

    async def DescribeSettings(
        self, request: compute_pb2.DescribeSettingsRequest, context: _Context
    ) -> compute_pb2.DescribeSettingsResponse:
        """Look at settings that somebody proposes, and tell how some stand."""
        found = await self._agent.describe_settings(request.proposed, request.names)
        return compute_pb2.DescribeSettingsResponse(settings=found)

    async def ListHotPages(
        self, request: compute_pb2.ListHotPagesRequest, context: _Context
    ) -> compute_pb2.ListHotPagesResponse:
        """Tell a reader what is worth fetching."""
        return compute_pb2.ListHotPagesResponse(lines=await self._agent.writer.hot_pages.own())

    async def GetActivity(
        self, request: compute_pb2.GetActivityRequest, context: _Context
    ) -> compute_pb2.Activity:
        """Tell whether clients use this instance."""
        now = await pausing.activity_of(self._agent.instance)
        return compute_pb2.Activity(busy=now.busy, client_sessions=now.client_sessions)

    async def PreparePause(
        self, request_iterator: AsyncIterator[compute_pb2.Activity], context: _Context
    ) -> AsyncIterator[compute_pb2.PreparePauseResponse]:
        """Keep an idle instance ready to be stopped, until the caller ends the stream."""
        async for request in request_iterator:
            seen = Activity(busy=request.busy, client_sessions=request.client_sessions)
            async with pausing.prepared(self._agent.instance, seen):
                yield compute_pb2.PreparePauseResponse()
                await anext(request_iterator, None)
            return

    async def Verify(
        self, request: compute_pb2.VerifyRequest, context: _Context
    ) -> AsyncIterator[compute_pb2.VerifyEvent]:
        """Compare PostgreSQL's pages with storage's."""
        nodes = [NodeName(name) for name in request.nodes]
        async for event in verify(self._agent.writer, nodes):
            yield event
