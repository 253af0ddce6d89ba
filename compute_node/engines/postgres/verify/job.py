"""The PostgreSQL job for the worker of `boreal verify`. It finds the server by its data
directory.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from boreal.engines import POSTGRES
from boreal.errors import ProcessFailed
from boreal.rpc.generated import compute_pb2
from boreal.types import Lsn
from compute_node.engines.postgres.server.admin_session import open_raw_session, open_session
from compute_node.engines.postgres.server.server import Connection, make_durable
from compute_node.engines.postgres.verify.comparison import comparison
from compute_node.engines.postgres.verify.targets import catalog_targets
from compute_node.verify.events import events
from compute_node.verify.findings import NotCompared
from compute_node.verify.job import VerifyJob

_APPLICATION = "boreal_verify"
_PORT_LINE = 3


class _Postgres:
    """The running PostgreSQL of a data directory, as its pid file describes it."""

    def __init__(self, path: Path, socket_dir: Path) -> None:
        self._directory = socket_dir
        try:
            lines = (path / "postmaster.pid").read_text().splitlines()
            self._port = int(lines[_PORT_LINE])
        except (FileNotFoundError, IndexError) as error:
            raise ProcessFailed("PostgreSQL does not run; verify again once it does") from error

    @asynccontextmanager
    async def connect(self, database: bytes) -> AsyncIterator[Connection]:
        """A superuser connection that returns text as bytes."""
        async with await open_raw_session(
            host=self._directory, port=self._port, application=_APPLICATION, database=database
        ) as connection:
            yield connection

    async def checkpoint(self) -> Lsn:
        """Run a checkpoint, and return a durable LSN that covers all flushed pages."""
        async with await open_session(
            host=self._directory, port=self._port, application=_APPLICATION
        ) as connection:
            await connection.execute("checkpoint")
            return await make_durable(connection)


@dataclass(frozen=True, slots=True, kw_only=True)
class PostgresVerifyJob(VerifyJob):
    """The `boreal verify` job that compares storage's pages with the PostgreSQL running in
    `pgdata`.
    """

    engine = POSTGRES

    pgdata: Path
    socket_dir: Path

    async def compare(self) -> AsyncIterator[compute_pb2.VerifyEvent]:
        """Compare every page of every relation."""
        postgres = _Postgres(self.pgdata, self.socket_dir)
        async with (
            self.storage() as storage,
            comparison(self.pgdata, postgres.checkpoint, storage, self.names) as verification,
        ):
            listed, silent = await catalog_targets(postgres.connect, self.pgdata)
            unlisted = [
                NotCompared(database=database, reason=f"its catalogs cannot be read: {reason}")
                for database, reason in silent.items()
            ]
            async for event in events(verification, listed, unlisted):
                yield event
