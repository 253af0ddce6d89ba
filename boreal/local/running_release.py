"""Tells whether another release of Boreal has started a local fleet's processes."""

from __future__ import annotations

from pathlib import Path

from boreal import __version__
from boreal.errors import BadUsage
from boreal.local import cluster, process_record


def is_other(fleet: Path) -> bool:
    """Whether a process of another release runs in any cluster of the fleet."""
    records = (
        process_record.read(directory, each.stem)
        for directory in (fleet, *cluster.others(fleet))
        for each in (directory / "run").glob("*.json")
    )
    return any(each and each.release != __version__ and each.lives for each in records)


def check(fleet: Path) -> None:
    """Raise BadUsage if another release runs the fleet.

    A call would be refused too. This is for commands that first change files or start a process.
    """
    if is_other(fleet):
        raise BadUsage(
            "another release of Boreal started this fleet; "
            f"`boreal up{cluster.where_option(fleet)}` restarts it with this one"
        )
