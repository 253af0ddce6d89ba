"""Registers the monitoring services on the agent's gRPC server."""

from __future__ import annotations

from grpc import aio

from boreal.rpc.generated import insights_pb2_grpc
from compute_node.agent import Agent
from compute_node.monitoring.insights_service import InsightsService


def add_monitoring(server: aio.Server, agent: Agent) -> None:
    """Add each service, before the server starts."""
    insights_pb2_grpc.add_InsightsServicer_to_server(InsightsService(agent), server)
