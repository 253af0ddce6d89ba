"""The address and password with which the verbs log in as the master user."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from boreal.urls import connection_string


@dataclass(frozen=True, slots=True, kw_only=True)
class Login:
    """The address of an endpoint or an instance, with the password of the user `boreal`."""

    engine: str
    host: str
    port: int
    password: str = field(repr=False)
    major: int = 0
    """The cluster's `ClusterSpec.major`, by which the client is chosen: pg_dump refuses a server
    that is newer than itself.
    """
    authority: Path | None = None
    """The certificate authority that the connection string names."""

    @property
    def dsn(self) -> str:
        """The connection string."""
        return connection_string(
            self.engine, self.host, self.port, self.password, authority=self.authority
        )
