"""Registers the monitoring services on the agent's gRPC server."""

from __future__ import annotations

from grpc import aio

from compute_node.agent import Agent


def add_monitoring(server: aio.Server, agent: Agent) -> None:
    """Add each service, before the server starts."""
