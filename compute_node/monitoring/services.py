"""Registers the monitoring services on the agent's gRPC server."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from grpc import aio

from boreal.rpc.generated import insights_pb2_grpc, logs_pb2_grpc, metrics_pb2_grpc
from compute_node.agent import Agent
from compute_node.monitoring.insights_service import InsightsService
from compute_node.monitoring.logs_service import LogsService
from compute_node.monitoring.metrics_service import MetricsService


def add_monitoring(server: aio.Server, agent: Agent) -> Callable[[], Awaitable[None]]:
    """Add the monitoring services to the gRPC server, before it starts.

    Returns the function that ends them. Await it when the agent has ended.
    """
    metrics = MetricsService(agent)
    metrics_pb2_grpc.add_MetricsServicer_to_server(metrics, server)
    insights = InsightsService(agent)
    insights_pb2_grpc.add_InsightsServicer_to_server(insights, server)
    stopped = asyncio.Event()
    config = agent.engine.config
    logs = LogsService(config.log_dir, agent.usage, stopped, config.log_key)
    logs_pb2_grpc.add_LogsServicer_to_server(logs, server)

    async def finish() -> None:
        stopped.set()
        insights.close()
        await metrics.finish()

    return finish
