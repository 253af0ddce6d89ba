"""The connection URLs that Boreal hands out, which docs/connecting.md lists by driver.

A cluster may require TLS. Most drivers negotiate it by themselves, but those of Node.js use it
only if the URL says so. The query is therefore the least that makes them do that, and that most
other drivers accept too:

- PostgreSQL: `sslrootcert`. libpq refuses node-postgres's `sslmode=no-verify`, and node-postgres
  verifies the certificate under each of libpq's modes, so it needs the authority's file.
- MySQL: `ssl` as JSON, for mysql2. SQLAlchemy and dj-database-url would pass that text on to
  PyMySQL, which fails on it, unless `ssl_ca` is there to take its place.

No query suits every driver. dj-database-url passes `ssl_ca` on to mysqlclient, which refuses it. It
would take `ssl-ca`, but SQLAlchemy passes that on to the driver, which refuses it in turn.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final
from urllib.parse import quote, urlencode, urlsplit

from boreal.engines import MYSQL, POSTGRES
from boreal.names import DATABASES, MASTER_USER

_SCHEMES: Final = {POSTGRES: "postgresql", MYSQL: "mysql"}


def connection_string(
    engine: str,
    host: str,
    port: int,
    password: str = "",
    *,
    user: str = MASTER_USER,
    database: str = "",
    authority: Path | None = None,
) -> str:
    """The URL by which `user` connects to `database`, by default the engine's.

    `authority` is the certificate that has signed the server's, as a path on the client's machine.
    Without it the URL has no query.
    """
    login = quote(user, safe="") + (f":{quote(password, safe='')}" if password else "")
    path = quote(database or DATABASES[engine], safe="")
    url = f"{_SCHEMES[engine]}://{login}@{host}:{port}/{path}"
    if authority is None:
        return url
    file = str(authority.absolute())
    options = (
        {"ssl": '{"rejectUnauthorized":false}', "ssl_ca": file}
        if engine == MYSQL
        else {"sslrootcert": file}
    )
    # The path's slashes are escaped too, because programs take the last slash of a URL for the
    # start of the database's name.
    return f"{url}?{urlencode(options, quote_via=quote)}"


def with_database(url: str, name: str) -> str:
    """The URL of another database of the same server."""
    return urlsplit(url)._replace(path=f"/{quote(name, safe='')}").geturl()
