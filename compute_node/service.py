"""The agent's gRPC service (proto/compute.proto)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress
from typing import Any

from grpc import aio

from boreal.errors import NotNow
from boreal.model.replay_lag import check_reader_lag
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc
from boreal.types import NodeName
from compute_node.agent import Agent

_POLL_S = 0.02
_NOT_SERVING = "it is starting, stopping or changing its role"
_Context = aio.ServicerContext[Any, Any]


class ComputeService(compute_pb2_grpc.ComputeServicer):
    """The gRPC service `Compute`, which delegates each call to the agent or its instance."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent

    async def GetStatus(
        self, request: compute_pb2.GetComputeStatusRequest, context: _Context
    ) -> compute_pb2.ComputeStatus:
        """The node's current status."""
        return self._agent.status()

    def Follow(
        self, request_iterator: AsyncIterator[compute_pb2.FollowerReport], context: _Context
    ) -> AsyncIterator[compute_pb2.LogPiece]:
        """Stream the durable WAL to a reader."""
        return self.follow(request_iterator)

    async def follow(
        self, reports: AsyncIterator[compute_pb2.FollowerReport]
    ) -> AsyncGenerator[compute_pb2.LogPiece]:
        """Stream the durable WAL to a reader, whose Follow call came by gRPC or by a local
        socket.
        """
        instance = self._agent.instance or self._agent.writer  # the latter raises NotWriter
        async with aclosing(instance.follow(reports)) as pieces:
            async for piece in pieces:
                yield piece

    async def Replicate(
        self, request_iterator: AsyncIterator[compute_pb2.ReplicateReport], context: _Context
    ) -> AsyncIterator[compute_pb2.ReplicatePiece]:
        """Stream the durable WAL to the replicator."""
        instance = self._agent.instance or self._agent.writer  # the latter raises NotWriter
        async for piece in instance.replicate(request_iterator):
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

    async def DiscardHistory(
        self, request: compute_pb2.DiscardHistoryRequest, context: _Context
    ) -> compute_pb2.DiscardHistoryResponse:
        """Give up the volume's states before the present one."""
        await self._agent.writer.discard_history()
        return compute_pb2.DiscardHistoryResponse()

    async def DescribeSettings(
        self, request: compute_pb2.DescribeSettingsRequest, context: _Context
    ) -> compute_pb2.DescribeSettingsResponse:
        """Validate proposed settings, and describe the named ones."""
        agent = self._agent
        proposed = agent.of_cluster(request.proposed)
        displaced = request.proposed.keys() - proposed.keys()
        # First: the description opens a session, which then proves that a reload has been handled.
        has_applied = agent.engine.has_applied(agent.instance, proposed)
        names = [name for name in request.names if name not in displaced]
        found = await agent.engine.describe_settings(agent.instance, proposed, names)
        why = "it is a former default, and an instance has its own --setting"
        found += [compute_pb2.SettingState(name=name, not_in_force=why) for name in displaced]
        return compute_pb2.DescribeSettingsResponse(settings=found, unapplied=not has_applied)

    async def ListHotPages(
        self, request: compute_pb2.ListHotPagesRequest, context: _Context
    ) -> compute_pb2.ListHotPagesResponse:
        """List the writer's buffer pool for a reader's prewarm."""
        return compute_pb2.ListHotPagesResponse(lines=await self._agent.writer.list_hot_pages())

    async def GetActivity(
        self, request: compute_pb2.GetActivityRequest, context: _Context
    ) -> compute_pb2.Activity:
        """Report client activity, for auto-pause."""
        instance = self._agent.instance
        if instance is None or not instance.takes_clients:
            return compute_pb2.Activity(busy=_NOT_SERVING)
        activity = await instance.activity()
        activity.follows_power = self._agent.engine.config.follow_power
        return activity

    async def PreparePause(
        self, request_iterator: AsyncIterator[compute_pb2.Activity], context: _Context
    ) -> AsyncIterator[compute_pb2.PreparePauseResponse]:
        """Keep an idle instance ready for auto-pause, until the caller ends the stream."""
        async for request in request_iterator:
            instance = self._agent.instance
            if instance is None or not instance.takes_clients:
                raise NotNow(_NOT_SERVING)
            request.ClearField("follows_power")  # the engine compares only its own fields
            async with self._agent.pause.prepared(instance, request):
                yield compute_pb2.PreparePauseResponse()
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._agent.pause.limit_s):
                        await anext(request_iterator, None)
            return

    async def DelayReplay(
        self, request: compute_pb2.DelayReplayRequest, context: _Context
    ) -> AsyncIterator[compute_pb2.DelayReplayResponse]:
        """Make the instance lag as a reader, until the call is cancelled."""
        delay_s = request.delay_us / 1e6
        check_reader_lag(delay_s)
        with self._agent.replay_delay.requested(delay_s):
            while (instance := self._agent.instance) and instance.is_preparing_delay:
                await asyncio.sleep(_POLL_S)
            yield compute_pb2.DelayReplayResponse()
            await asyncio.Event().wait()

    async def ControlImport(
        self, request: compute_pb2.ControlImportRequest, context: _Context
    ) -> compute_pb2.ImportChannel:
        """Start, suspend, resume or remove the writer's replication from an import's source."""
        return await self._agent.writer.control_import(request)

    async def GrantIntegration(
        self, request: compute_pb2.GrantIntegrationRequest, context: _Context
    ) -> compute_pb2.IntegrationLogin:
        """Set up the warehouse's account on the writer, and return its login."""
        return await self._agent.writer.grant_integration()

    async def CheckUpgrade(
        self, request: compute_pb2.CheckUpgradeRequest, context: _Context
    ) -> compute_pb2.CheckUpgradeResponse:
        """Look for what would make a major upgrade fail, or lose something."""
        warning = await self._agent.writer.check_upgrade(request.build)
        return compute_pb2.CheckUpgradeResponse(warning=warning)

    async def ControlBlueGreen(
        self, request: compute_pb2.BlueGreenRequest, context: _Context
    ) -> compute_pb2.BlueGreenResponse:
        """Take one step of a blue/green deployment."""
        instance = self._agent.instance if request.drained else None
        return await (instance or self._agent.writer).control_blue_green(request)

    async def Verify(
        self, request: compute_pb2.VerifyRequest, context: _Context
    ) -> AsyncIterator[compute_pb2.VerifyEvent]:
        """Compare the writer's pages with storage's, and stream the findings."""
        nodes = [NodeName(name) for name in request.nodes]
        async with aclosing(self._agent.writer.verify(nodes)) as events:
            async for event in events:
                yield event
