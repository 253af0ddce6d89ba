"""Handles an installed botocore that is older than the one the handlers were written for.

A project's own dependencies often choose botocore, and so the service models. A request that such a
model does not allow is refused with `REMEDY`. A result loses the members that the model lacks, and
is then what AWS answered when that botocore was released.
"""

from __future__ import annotations

from functools import cache
from typing import Final

import botocore

from boreal.observability import logs

COMPLETE: Final = "1.45.16"
"""The botocore version whose models have all that Boreal serves, as in constraints.txt."""


def _numbers(version: str) -> list[int]:
    return [int(part) for part in version.split(".") if part.isdecimal()]


IS_OLDER = _numbers(botocore.__version__) < _numbers(COMPLETE)
REMEDY: Final = (
    f"Boreal takes its AWS models from the installed botocore, {botocore.__version__}. For newer "
    f"calls and parameters, upgrade botocore to {COMPLETE} and run `boreal restart aws`, or "
    "install Boreal as a tool with pipx or uv"
)

_log = logs.Log()


@cache
def report_omitted(shape: str, member: str) -> None:
    """Log, once, that results lack a member because the installed botocore does not know it."""
    _log.warning("results lack a member", member=f"{shape}.{member}", remedy=REMEDY)
