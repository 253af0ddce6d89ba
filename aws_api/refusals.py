"""Logs the requests that AWS would refuse, and that `--no-like-aurora` lets through."""

from __future__ import annotations

from functools import cache

from boreal.observability import logs

_log = logs.Log()


@cache
def log_allowed(what: str) -> None:
    """Log a kind of request once in the life of this process. `what` must be a constant."""
    _log.warning("Aurora would refuse this", what=what)
