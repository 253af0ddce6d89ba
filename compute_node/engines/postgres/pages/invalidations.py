"""How often pages were taken out of relation files: what tells that a fetched page may be too old.

Numbers in a small file beside the page socket, mapped by the agent and, through the shim, by
every PostgreSQL process (`struct losses` in asking.h):

- *evictions*, the agent's: odd while it punches holes. It grows before the first hole is there.
- *cuts*, PostgreSQL's: it grows after each truncation and each unlink of a relation file, before
  PostgreSQL goes on and could put a new block where an old one was.

Behind them are those of the *shelves*, the agent's too: each changes when there is another shelf
(`compute_node.engines.postgres.pages.shared_prefetch_cache`).

Whoever fetches pages ahead of their use reads the sum before asking, and discards them if the sum
is another when they are to be used. Both only grow, so the sum tells whether either did.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from boreal.engines.postgres.binaries import Account

_SUFFIX = ".losses"
_EVICTIONS, _CUTS, _SHELVES = 0, 1, 2
SHELVES = 8
_BYTES = (_SHELVES + SHELVES) * 8


def ended_evicting(socket: Path) -> bool:
    """Whether the agent that listened at `socket` ended while it punched holes."""
    words = memoryview(socket.with_name(socket.name + _SUFFIX).read_bytes()).cast("Q")
    return words[_EVICTIONS] % 2 == 1


class InvalidationCounter:
    """The agent's side of the file beside `socket`. `close` unmaps it; the file stays."""

    def __init__(self, socket: Path, account: Account) -> None:
        path = socket.with_name(socket.name + _SUFFIX)
        # Not made anew where there is one: processes of PostgreSQL may have it mapped.
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            account.own(path)
            is_new = os.fstat(descriptor).st_size == 0
            os.ftruncate(descriptor, _BYTES)
            self._map = mmap.mmap(descriptor, _BYTES)
        finally:
            os.close(descriptor)
        # Whole words at once, which no struct format of a fixed byte order promises.
        self._words = memoryview(self._map).cast("Q")
        if not is_new:
            # An even number, and another: what was fetched for a former PostgreSQL is void.
            self._words[_EVICTIONS] += 2 + self._words[_EVICTIONS] % 2

    def count(self) -> int:
        """All losses so far."""
        return self._words[_EVICTIONS] + self._words[_CUTS]

    @contextmanager
    def evicting(self) -> Iterator[None]:
        """Within it, holes may be punched. By one task at a time."""
        self._words[_EVICTIONS] += 1
        try:
            yield
        finally:
            self._words[_EVICTIONS] += 1

    def shelved(self, place: int) -> None:
        """There is another shelf at that place, from 0 to SHELVES - 1."""
        self._words[_SHELVES + place] += 1

    def close(self) -> None:
        """Unmap it."""
        self._words.release()
        self._map.close()
