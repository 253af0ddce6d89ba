"""Throwaway fleets, which are deleted when their owner ends, and therefore skip their syncs.

Only the file `boreal-throwaway` in its directory makes a fleet one. That file is durable before
any data is stored, and the owner holds a lock on it. Without the lock no process of the fleet
starts: there may have been a power cut, after which acknowledged commits would be missing.
"""

from __future__ import annotations

import fcntl
from collections.abc import Mapping
from pathlib import Path
from typing import Final, TextIO

from boreal.errors import BadUsage
from boreal.local.cluster import fleet_of, where_option
from boreal.local.fleet import ENGINE
from boreal.system import libraries
from boreal.system.files import make_public_directory, write_atomic

FILE: Final = "boreal-throwaway"
PAGE_COPIES: Final = 3
"""How many of a throwaway fleet's storage nodes keep pages: as many as Aurora's."""


def own(fleet: Path) -> TextIO:
    """Mark the directory of a fleet that is yet to be created as a throwaway one.

    The caller is its owner until it closes the returned file.
    """
    make_public_directory(fleet)
    write_atomic(fleet / FILE, "This fleet does not sync its files. A power cut may damage it.\n")
    file = (fleet / FILE).open("a")  # NFS locks only a file that is open for writing
    fcntl.flock(file, fcntl.LOCK_EX)
    return file


def is_throwaway(data_dir: Path) -> bool:
    """Whether the cluster in `data_dir` belongs to a throwaway fleet."""
    return (fleet_of(data_dir) / FILE).exists()


def check_may_start(data_dir: Path) -> None:
    """Raise BadUsage if `data_dir` belongs to a throwaway fleet that has no owner, or to a copy of
    one.
    """
    if not is_throwaway(data_dir):
        return
    fleet = fleet_of(data_dir)
    with (fleet / FILE).open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return
    raise BadUsage(
        f"{fleet} is left from a throwaway fleet, which did not sync its files and so cannot "
        f"outlast the program that made it. Delete it with `boreal delete{where_option(fleet)}`, "
        "and give `boreal up` a new directory for data that must last"
    )


def with_skipped_syncs(data_dir: Path, variables: Mapping[str, str]) -> Mapping[str, str]:
    """Add the library that skips syncs to the environment of a throwaway fleet's process. For any
    other fleet, return `variables` as they are. Raises OSError.
    """
    if not is_throwaway(data_dir):
        return variables
    library = str(libraries.install("boreal_skip_syncs", fleet_of(data_dir).absolute() / ENGINE))
    preloaded = variables.get("LD_PRELOAD", "")
    if library in preloaded:  # the fork server serves only requests with its own value
        return variables
    return {**variables, "LD_PRELOAD": f"{preloaded} {library}".strip()}
