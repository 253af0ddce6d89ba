"""Tells whether another release of Boreal has started a local fleet's processes."""

from __future__ import annotations

from pathlib import Path

from boreal.errors import BadUsage
from boreal.local import process_record
from boreal.local.cluster import where_option


def is_earlier(fleet: Path) -> bool:
    """Whether a process of an earlier release runs in the fleet's directory."""
    records = (process_record.read(fleet, each.stem) for each in (fleet / "run").glob("*.json"))
    return any(each and each.format < process_record.FORMAT and each.lives for each in records)


def check(fleet: Path) -> None:
    """Raise BadUsage if an earlier release runs the fleet. It could ignore a part of a request, or
    fail to read the files that this release writes.
    """
    if is_earlier(fleet):
        raise BadUsage(
            "an earlier release of Boreal started this fleet; "
            f"`boreal up{where_option(fleet)}` restarts it with this one"
        )
