"""The table of requests that AWS refuses although Boreal could carry them out.

The rows of each subject are in a module of this package, in a tuple named `REFUSALS`. Before a
call's handler runs, `table.check` enforces the rows that are a `rule.Rule`. Handlers enforce the
others. docs/like-aurora.md is generated from all of them.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache
from typing import Final

from aws_api.wire.errors import AwsError
from boreal.observability import logs

OPT_OUT: Final = "To allow it here, run `boreal aws-env --no-like-aurora`."

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    """A kind of request that AWS refuses."""

    what: str
    """What is refused, in the manual's Markdown."""
    code: str
    """AWS's error code."""
    source: str
    """The URL of the page that documents or reports the refusal."""

    def enforce(self, message: str, *, like_aurora: bool) -> None:
        """Raise AwsError with `message`, or only log the request if the fleet has opted out."""
        if like_aurora:
            raise AwsError(self.code, f"{message} {OPT_OUT}")
        log_allowed(self.what)


@cache
def log_allowed(what: str) -> None:
    """Log a kind of request once in the life of this process. `what` must be a constant."""
    _log.warning("Aurora would refuse this", what=what)
