"""Structured logging on the standard library: one JSON object per line on standard error.

structlog is not used because importing it costs each process 0.13 s and 7 MiB.
"""

from __future__ import annotations

import json
import logging
import sys
import traceback
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any

from boreal import __version__

_STARTED = "process started"


class _JsonHandler(logging.Handler):
    """A logging handler that writes JSON lines to the current `sys.stderr`. Its name is the name of
    the process.
    """

    def emit(self, record: logging.LogRecord) -> None:
        line = dict(vars(record)["fields"])
        if record.exc_info and (error := record.exc_info[1]):
            line["exception"] = "".join(traceback.format_exception(error)).rstrip()
        line["event"] = record.msg
        if self.name:
            line["process"] = self.name
        line["level"] = record.levelname.lower()
        line["timestamp"] = f"{datetime.fromtimestamp(record.created, UTC):%Y-%m-%dT%H:%M:%S.%f}Z"
        text = json.dumps(line, default=repr)
        with suppress(OSError, ValueError):  # a full disk or a closed file must not be fatal
            sys.stderr.write(f"{text}\n")
            sys.stderr.flush()


def _is_reportable(record: logging.LogRecord) -> bool:
    """Whether to log a record: all but uvloop's traceback when TLS writes to a connection that has
    just closed.

    The connection's owner learns of the loss as usual. uvloop keeps quiet only about an OSError,
    and raises a RuntimeError for this one (SSLProtocol._fatal_error, sslproto.pyx).
    """
    error = record.exc_info[1] if record.exc_info else None
    is_closed = isinstance(error, RuntimeError) and str(error).endswith("the handler is closed")
    return not (is_closed and str(record.msg).startswith("Fatal error on SSL protocol"))


logging.getLogger("asyncio").addFilter(_is_reportable)
_handler = _JsonHandler()
_logger = logging.getLogger("boreal")
_logger.addHandler(_handler)
_logger.setLevel(logging.INFO)
_logger.propagate = False


def configure(process: str, *, level: int = logging.INFO) -> None:
    """Set the log level, and the process's name in the cluster: sn-1, db-1, ..."""
    _handler.name = process
    _logger.setLevel(level)


def start(process: str) -> None:
    """Begin the log of a service with its version."""
    configure(process)
    _emit(logging.INFO, _STARTED, version=__version__)


def last_error(lines: Sequence[str]) -> str:
    """The last error in a log's lines since the process started, as text; else empty."""
    for line in reversed(lines):
        try:
            fields = json.loads(line)
            event, level = fields.pop("event"), fields.pop("level")
        except ValueError, KeyError, TypeError, AttributeError:  # a database server's line
            continue
        if event == _STARTED:
            break
        if level == "error":
            details = (f"{k}={v}" for k, v in fields.items() if k not in {"process", "timestamp"})
            return " ".join((event, *details))
    return ""


def _emit(level: int, event: str, /, *, exc_info: Any = None, **fields: object) -> None:
    _logger.log(level, event, exc_info=exc_info, extra={"fields": fields})


class Log:
    """A logger whose keyword arguments become JSON fields: `log.info("paused", cluster=name)`.

    `exc_info` adds a traceback, as in `logging`.
    """

    debug = staticmethod(partial(_emit, logging.DEBUG))
    info = staticmethod(partial(_emit, logging.INFO))
    warning = staticmethod(partial(_emit, logging.WARNING))
    error = staticmethod(partial(_emit, logging.ERROR))
