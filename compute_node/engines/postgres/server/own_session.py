"""TEMPORARY."""

from compute_node.engines.postgres.server.admin_session import Connection

__all__ = ["Connection"]
