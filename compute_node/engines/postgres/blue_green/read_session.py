"""The sessions in which an agent reads users' rows for a blue/green deployment.

They log in as the deployment's role, which can only read. A superuser's session that merely changed
to this role could be changed back by a user's expression.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from boreal.engines.majors import NO_TRANSACTION_TIMEOUT
from boreal.engines.postgres.compared_server import connector
from compute_node.engines.blue_green import NAME
from compute_node.engines.postgres.server.admin_session import (
    LESSER_OPTIONS,
    AdminSessions,
    Connection,
)


@asynccontextmanager
async def read_session(server: AdminSessions, database: str) -> AsyncIterator[Connection]:
    """Open a session of the deployment's role in `database`, over the server's Unix socket."""
    admin = await server.session()  # its `host` is a short path, valid while it is referred to
    connect = connector(
        "",
        host=admin.info.host,
        port=admin.info.port,
        user=NAME,
        application_name=NAME,
        client_encoding="UTF8",
        options=LESSER_OPTIONS,
    )
    async with connect(database) as connection:
        await connection.execute(NO_TRANSACTION_TIMEOUT.encode())
        yield connection
