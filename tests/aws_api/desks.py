"""A desk with records of its own, for calls that need no cluster."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from aws_api.local import Local
from aws_api.rds.context import RdsContext
from aws_api.records import Records


def desk(directory: Path, clock: Callable[[], float]) -> RdsContext:
    """On a disk that is not encrypted. Close its records."""
    return RdsContext(
        records=Records(directory / "records.sqlite"),
        fleet=Local(directory),
        region="us-west-2",
        clock=clock,
        encrypted=lambda: False,
    )
