"""Finds crashes of PostgreSQL in the instances' logs.

Replay on a wrong page often ends in a PANIC. The instance is then rebuilt from storage, and the
history shows only a short outage.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from boreal.local.processes import LocalProcesses
from boreal.security import encrypted_log_file

_CRASH = re.compile(r"[ :]PANIC: |was terminated by signal (6|7|11)\b")
"""The pattern of a crash in the log: a PANIC, or SIGABRT, SIGBUS or SIGSEGV, which no fault
sends.
"""

Crashes = Mapping[str, list[str] | None]
"""The log lines that report a crash, by instance; None for an instance without a log."""


class CrashLog:
    """Reads crashes from the instances' logs, and keeps them when a fault deletes a log."""

    def __init__(self) -> None:
        self._saved: dict[str, list[str]] = {}

    def save(self, name: str, directory: Path) -> None:
        """Remember an instance's crashes so far. Call this before its directory is deleted."""
        self._saved[name] = self.read(name, directory) or []

    def read(self, name: str, directory: Path) -> list[str] | None:
        """Return an instance's log lines that report a crash; None if it has neither those nor a
        log.
        """
        paths = list(directory.glob("logs/postgresql.log*"))
        key = LocalProcesses(directory.parent).log_key
        found = list(self._saved.get(name, ()))
        for path in paths:
            with suppress(FileNotFoundError):  # rotated
                lines = encrypted_log_file.read_all(path, key).decode(errors="replace").split("\n")
                found += [f"{name}: {line.strip()}" for line in lines if _CRASH.search(line)]
        return found if paths or found else None
