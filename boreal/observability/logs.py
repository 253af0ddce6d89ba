"""Structured logs: one JSON object a line on standard error, which the starter sends to a file.

By hand: to load a library for it took a fifth of each process's start, and a cluster has fifteen.
"""

from __future__ import annotations

import json
import logging
import sys
import traceback
from contextlib import suppress
from datetime import UTC, datetime


class _Settings:
    """Of this process."""

    process: str | None = None
    level = logging.INFO


def configure(process: str, *, level: int = logging.INFO) -> None:
    """Set up logging for a service process, by its name in the cluster: sn-1, db-1, ..."""
    _Settings.process, _Settings.level = process, level


class Log:
    """Tells what happened, as `event`, with `fields` of its own.

    `exc_info` is an exception, or True for the one being handled; its traceback is told.
    """

    def debug(self, event: str, **fields: object) -> None:
        """For whoever looks for a fault."""
        _tell(logging.DEBUG, event, fields)

    def info(self, event: str, **fields: object) -> None:
        """In the course of things."""
        _tell(logging.INFO, event, fields)

    def warning(self, event: str, **fields: object) -> None:
        """Something is missing or wrong, and work goes on."""
        _tell(logging.WARNING, event, fields)

    def error(self, event: str, **fields: object) -> None:
        """Something failed."""
        _tell(logging.ERROR, event, fields)


def _tell(level: int, event: str, fields: dict[str, object]) -> None:
    if level < _Settings.level:
        return
    error = fields.pop("exc_info", None)
    if error is True:
        error = sys.exception()
    if isinstance(error, BaseException):
        fields["exception"] = "".join(traceback.format_exception(error)).rstrip()
    fields["event"] = event
    if _Settings.process is not None:
        fields["process"] = _Settings.process
    fields["level"] = logging.getLevelName(level).lower()
    fields["timestamp"] = f"{datetime.now(UTC).replace(tzinfo=None).isoformat()}Z"
    line = json.dumps(fields, default=repr)
    with suppress(OSError, ValueError):  # a full disk, or a closed file: nobody is to end of it
        sys.stderr.write(f"{line}\n")
        sys.stderr.flush()
