"""Collects a source's events into batches of whole transactions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from warehouse.model import Change, Commit, Defined, Dropped, Event, Truncated
from warehouse.replication.spool import Spool

TableEvent = Change | Truncated | Defined | Dropped
_TRANSACTION_BYTES: Final = 300
"""The memory that a transaction takes besides its spool."""


@dataclass(slots=True, kw_only=True)
class Batch:
    """Consecutive source transactions. It can be read repeatedly until it is closed."""

    last: Commit
    transactions: list[tuple[Commit, Spool[list[TableEvent]]]] = field(default_factory=list)
    """Those that have events."""
    size_bytes: int = 0

    def read(self) -> Iterator[tuple[Commit, list[TableEvent], int]]:
        """Parts of a bounded size: the commit that they belong to, their events, their size."""
        for commit, spool in self.transactions:
            for events, size_bytes in spool.read():
                yield commit, events, size_bytes

    def close(self) -> None:
        """Free its space."""
        for _, spool in self.transactions:
            spool.close()


class Inbox:
    """What was received and not yet taken. A transaction counts only once its commit has come."""

    def __init__(self, after_offset: int, directory: Path, memory_bytes: int) -> None:
        self._offset = after_offset
        self._directory, self._memory_bytes = directory, memory_bytes
        self._open: Spool[list[TableEvent]] | None = None
        self.batch: Batch | None = None

    def add(self, events: Sequence[Event]) -> None:
        """Raises DiskFull."""
        part: list[TableEvent] = []
        for event in events:
            if isinstance(event, Commit):
                self._extend(part)
                self._commit(event)
                part = []
            else:
                part.append(event)
        self._extend(part)

    def take(self) -> Batch | None:
        """The caller closes it."""
        batch, self.batch = self.batch, None
        return batch

    def close(self) -> None:
        """Discard everything."""
        for each in (self._open, self.take()):
            if each:
                each.close()

    def _extend(self, part: list[TableEvent]) -> None:
        if part:
            self._open = self._open or Spool(self._directory, self._memory_bytes)
            self._open.append(part)

    def _commit(self, commit: Commit) -> None:
        if commit.offset <= self._offset and self._open:
            self._remove_duplicates(self._open, keep_ddl=commit.offset == self._offset)
        if commit.offset < self._offset:
            return
        self._offset = commit.offset
        self.batch = self.batch or Batch(last=commit)
        self.batch.last = commit
        if spool := self._open:
            self._open = None
            self.batch.transactions.append((commit, spool))
            self.batch.size_bytes += spool.size_bytes + _TRANSACTION_BYTES

    def _remove_duplicates(self, spool: Spool[list[TableEvent]], *, keep_ddl: bool) -> None:
        """A source announces a change of the filter at the last offset, so DDL there is kept.

        It may also be DDL that is sent twice, and so it is not trusted to keep the rows.
        """
        self._open = None
        try:
            for events, _ in spool.read() if keep_ddl else ():
                self._extend([each for each in events if isinstance(each, Defined | Dropped)])
        finally:
            spool.close()
