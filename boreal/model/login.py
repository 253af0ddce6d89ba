"""How an application logs in to a cluster."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, kw_only=True)
class Login:
    """A database user with its password, and the database to connect to."""

    user: str
    password: str = field(repr=False)
    """The password; empty for a user that logs in only with IAM tokens."""
    database: str
