"""Finds crashes of PostgreSQL in a local cluster's logs.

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
    paths = list(data_dir.glob("*/logs/postgresql.log*"))
    found: set[str] = set()
    for path in paths:
        with suppress(FileNotFoundError), path.open(errors="replace") as lines:  # rotated
            found |= {f"{path.parts[-3]}: {line.strip()}" for line in lines if _CRASH.search(line)}
    return found if paths else None
