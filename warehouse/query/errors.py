"""The error of a user's statement."""

from __future__ import annotations

from boreal.errors import Failed


class StatementError(Failed):
    """A statement is wrong, not supported or over a limit. The message is for its author."""

    @property
    def code(self) -> str:
        """Clients know only the classes of `boreal.errors`."""
        return Failed.__name__
