"""Where and how the master user logs in."""

from __future__ import annotations

from dataclasses import dataclass, field
from urllib.parse import quote

from boreal.names import connection_string


@dataclass(frozen=True, slots=True, kw_only=True)
class Login:
    """An endpoint or an instance, with the password of the user `boreal`."""

    engine: str
    host: str
    port: int
    password: str = field(repr=False)
    major: int = 0
    """`ClusterSpec.major`: pg_dump refuses a server that is newer than itself."""

    @property
    def dsn(self) -> str:
        """The connection string."""
        return connection_string(self.engine, self.host, self.port, quote(self.password, safe=""))
