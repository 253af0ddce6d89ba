"""The master key of a local fleet, made when the first volume needs it."""

from __future__ import annotations

import secrets
from pathlib import Path

from boreal.errors import BadUsage
from boreal.files import write_atomic


def ensure_master_key(file: Path, fleet: Path) -> None:
    """Make `file` unless it exists. The caller holds a lock against others who would.

    BadUsage if it is missing although volumes in `fleet` are encrypted: with a second key, putting
    the first one back would lock the newer volumes.
    """
    if file.exists():
        return
    if any(fleet.glob("sn-*/volumes/*/key")):
        raise BadUsage(f"the master key {file} is missing, and volumes need it: put it back")
    write_atomic(file, secrets.token_hex(32) + "\n")
