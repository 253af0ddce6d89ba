"""The invalidation counter, which tells whether a prefetched page may be stale.

It lives in a file that the agent and all PostgreSQL processes map (shim/invalidation.h):
- Evictions are counted by the agent, before it punches the first hole. The count is odd meanwhile.
- Truncations and unlinks are counted by the shim, before PostgreSQL can reuse a block.
- A generation for each slot of `shared_prefetch_cache` follows, and two words for backpressure.

A prefetcher reads the sum of both counts before its request, and discards the pages if the sum has
changed when they are needed. Both only grow, so the sum changes whenever one does.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from boreal.system.accounts import Account
from boreal.system.shared_memory import words_of

_SUFFIX = ".losses"
_EVICTIONS, _TRUNCATIONS, _GENERATIONS = 0, 1, 2
CACHE_SLOTS = 8
_GROWN_BYTES = _GENERATIONS + CACHE_SLOTS
_GROWTH_LIMIT = _GROWN_BYTES + 1
_BYTES = (_GROWTH_LIMIT + 1) * 8


def ended_evicting(socket: Path) -> bool:
    """Whether the agent that listened at `socket` exited during an eviction."""
    words = memoryview(socket.with_name(socket.name + _SUFFIX).read_bytes()).cast("Q")
    return words[_EVICTIONS] % 2 == 1


class InvalidationCounter:
    """The agent's side of the invalidation counter's shared file. `close` unmaps it; the file
    stays.
    """

    def __init__(self, socket: Path, account: Account) -> None:
        path = socket.with_name(socket.name + _SUFFIX)
        # Reuse an existing file: PostgreSQL processes may have it mapped.
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            account.own(path)
            is_new = os.fstat(descriptor).st_size == 0
            os.ftruncate(descriptor, _BYTES)
            self._map = mmap.mmap(descriptor, _BYTES)
        finally:
            os.close(descriptor)
        self._words = words_of(memoryview(self._map))
        if not is_new:
            # Move to a new even number, which invalidates everything fetched before.
            self._words[_EVICTIONS] += 2 + self._words[_EVICTIONS] % 2
            self.growth_limit = None

    def count(self) -> int:
        """Return the invalidation count: the sum of the eviction and truncation counts."""
        return self._words[_EVICTIONS] + self._words[_TRUNCATIONS]

    @contextmanager
    def evicting(self) -> Iterator[None]:
        """Mark an eviction as in progress, so that holes may be punched. For one task at a time."""
        self._words[_EVICTIONS] += 1
        try:
            yield
        finally:
            self._words[_EVICTIONS] += 1

    @property
    def grown_bytes(self) -> int:
        """A counter of the bytes that the shim has added to the relation files."""
        return self._words[_GROWN_BYTES]

    @property
    def growth_limit(self) -> int | None:
        """The value of `grown_bytes` above which the shim delays the writes that add blocks, and
        does not cache fetched pages. None for no limit.
        """
        return self._words[_GROWTH_LIMIT] or None

    @growth_limit.setter
    def growth_limit(self, grown_bytes: int | None) -> None:
        self._words[_GROWTH_LIMIT] = 0 if grown_bytes is None else max(grown_bytes, 1)

    def next_generation(self, slot: int) -> None:
        """Announce a new file in this slot of the shared prefetch cache."""
        self._words[_GENERATIONS + slot] += 1

    def close(self) -> None:
        """Unmap the file."""
        self._words.release()
        self._map.close()
