"""What the fixture `boreal_database` needs of an engine."""

from __future__ import annotations

from typing import Final, Protocol

TEMPLATE: Final = "boreal_template"
"""The database that is copied for each test."""
DROP_WAIT_S: Final = 3
"""How long a drop waits for a lock whose holder cannot be ended."""


class Template(Protocol):
    """A connection that creates the tests' template database, copies it and drops the copies. Names
    must need no quoting.
    """

    def create(self) -> None:
        """Create the template database, empty."""

    def finish(self) -> None:
        """End the sessions that the template's preparation left open. Raises BadUsage if it cannot
        be copied.
        """

    def warm(self) -> None:
        """Fetch the template's pages into a new clone, if each copy would otherwise do that."""

    def copy(self, name: str) -> None:
        """Create a database with the template's contents."""

    def isolate(self, name: str) -> bool:
        """End the sessions of a test's database. Returns False if it can still affect the next
        test until it is dropped, as when its objects keep a role from being dropped.
        """

    def drop(self, name: str) -> bool:
        """Drop a test's database and end its sessions. Returns False if it cannot be dropped, as
        under a prepared transaction.
        """

    def lsn(self) -> int:
        """The end of the server's WAL, in bytes."""

    def close(self) -> None:
        """Close the connection."""
