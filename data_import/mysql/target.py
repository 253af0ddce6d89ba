"""Connects to the new cluster of an import."""

from __future__ import annotations

from typing import Any

from boreal.mysql_inspection.session import Session
from data_import.source import Target

_TARGET_TIMEOUT_S = 24 * 3600
"""The read timeout for the new cluster. It is long, since a statement may build a large index."""


def target_session(target: Target, database: str | None = None, **options: Any) -> Session:
    """Connect to the new cluster as its master user."""
    return Session(
        "the new cluster",
        host=target.host,
        port=target.port,
        user=target.user,
        password=target.password.encode(),
        database=database,
        read_timeout=_TARGET_TIMEOUT_S,
        **options,
    )
