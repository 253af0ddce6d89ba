"""Finds crashes of PostgreSQL in the instances' logs.

Replay on a wrong page often ends in a PANIC. The instance is then rebuilt from storage, and the
history shows only a short outage.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

_CRASH = re.compile(r" PANIC: |was terminated by signal (6|7|11)\b")
"""SIGABRT, SIGBUS and SIGSEGV. No fault sends those."""


def crashes(data_dir: Path) -> set[str] | None:
    """The log lines that report one, with their instances; None if there are no logs."""
    by_instance = (crashes_of(logs.parent.name, logs.parent) for logs in data_dir.glob("*/logs"))
    found = [lines for lines in by_instance if lines is not None]
    return set().union(*found) if found else None


def crashes_of(name: str, directory: Path) -> list[str] | None:
    """As `crashes`, for the instance `name` in `directory`."""
    paths = list(directory.glob("logs/postgresql.log*"))
    found: list[str] = []
    for path in paths:
        with suppress(FileNotFoundError), path.open(errors="replace") as lines:  # rotated
            found += [f"{name}: {line.strip()}" for line in lines if _CRASH.search(line)]
    return found if paths else None
