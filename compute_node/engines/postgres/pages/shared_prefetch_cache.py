"""Fetched pages laid out in files, where every PostgreSQL process finds them without asking.

A shelf holds pages of one database: `<socket>.shelf-<place>`, a place being the database's number
modulo SHELVES; a newer one takes its place. In the machine's byte order (`shelf.c` has the same):

    losses u64 · count u32 · 0 u32
    count times, ascending: tablespace u32 · database u32 · relation u32 · fork u32 · block u32
    from the next multiple of 8192 on: the pages in the same order; zeros for one that is none

A page on a shelf may be used like one that is handed over, for the same reason
(`pages.service`): while the count of losses is the one it was fetched under. That it
may be used more than once changes nothing: a block that was changed here is missed again only after
a loss.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Mapping
from pathlib import Path

from boreal.engines.postgres.binaries import Account
from boreal.types import PAGE_BYTES, PageKey
from compute_node.engines.postgres.pages.invalidations import SHELVES, InvalidationCounter

_HEADER = struct.Struct("=QII")
_NAME = struct.Struct("=IIIII")


class Shelves:
    """The shelves beside a page socket. Bounded: SHELVES files."""

    def __init__(self, socket: Path, account: Account, losses: InvalidationCounter) -> None:
        """Remove what a predecessor left."""
        self._socket = socket
        self._account = account
        self._losses = losses
        for place in range(SHELVES):
            self._path(place).unlink(missing_ok=True)

    def _path(self, place: int) -> Path:
        return self._socket.with_name(f"{self._socket.name}.shelf-{place}")

    def write(self, database: int, losses: int, pages: Mapping[PageKey, bytes | None]) -> None:
        """Lay out these pages, fetched under that count. Writes megabytes: not for an event loop.

        Nobody looks before `show`. Not for two threads at a time.
        """
        path = self._path(database % SHELVES)
        fresh = path.with_name(path.name + ".new")
        ordered = sorted(pages.items())
        names = b"".join(_NAME.pack(*key.relation, key.block) for key, _ in ordered)
        descriptor = os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with os.fdopen(descriptor, "wb") as file:
            file.write(_HEADER.pack(losses, len(ordered), 0) + names)
            file.write(bytes(-file.tell() % PAGE_BYTES))
            for _, page in ordered:
                file.write(page or bytes(PAGE_BYTES))
        self._account.own(fresh)
        fresh.replace(path)

    def show(self, database: int) -> None:
        """Have PostgreSQL look at what was written."""
        self._losses.shelved(database % SHELVES)
