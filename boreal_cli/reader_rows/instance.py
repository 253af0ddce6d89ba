"""What the comparison needs of an instance, for any engine."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Protocol, Self

BUCKETS: Final = 4096
DEFINITION: Final = -1
"""The bucket for the table itself, so that an empty table differs from a missing one."""

Table = tuple[str, ...]
"""The parts of a table's full name."""
Checksums = Mapping[int, int]
"""The sum of the rows' hashes, by the hash modulo `BUCKETS`. Empty if there is no such table."""


class Instance(Protocol):
    """The master user's session, which connects on first use.

    Raises NotNow if a lock or DDL is in the way, another Refused if a privilege is missing,
    Unreachable without a session, and otherwise Failed.
    """

    async def tables(self) -> set[Table]:
        """The users' tables that readers have too."""

    async def position(self) -> str:
        """Of the writer: a position in its log after every commit so far."""

    async def has_replayed(self, position: str) -> bool:
        """Of a reader: whether it shows the commits up to there. It may wait briefly."""

    async def checksums(self, table: Table) -> Checksums:
        """Of one snapshot."""

    async def align(self, reader: Self, table: Table) -> bool:
        """Of the writer: try to ensure that writes cannot explain a repeated difference.

        It applies to the next `checksums` of both instances.
        """

    async def close(self) -> None:
        """Disconnect."""
