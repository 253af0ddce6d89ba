"""One PostgreSQL with Boreal's extension. Each test gets a database in it, and a source of that."""

from __future__ import annotations

from itertools import count

import pytest

from compute_node.config import ADMIN, INTEGRATION, MASTER
from compute_node.engines.postgres import extension
from compute_node.engines.postgres.server.integration import IntegrationRole
from tests.support.admin_sessions import admin_sessions
from tests.support.prepared_postgres import prepared_postgres
from tests.support.source_model import SourceModel
from warehouse.interfaces import Access
from warehouse.sources.postgres import PostgresSource

_NUMBERS = count()


@pytest.fixture(scope="package")
def postgres():
    settings = {
        "wal_level": "logical",
        "wal_sender_timeout": "0",
        "logical_decoding_work_mem": "64kB",  # transactions spill to disk
    }
    with prepared_postgres(settings) as server:
        yield server


@pytest.fixture
async def role(postgres):
    library = extension.install(postgres.socket_directory / "engine")
    async with admin_sessions(postgres) as sessions:
        yield IntegrationRole(sessions, postgres.data, library, postgres.engine.account)


class Database:
    """The master user's. Tables of the schema `excluded` are filtered out."""

    def __init__(self, postgres, role, options):
        self.name, self.volume = f"source_{next(_NUMBERS)}", "first"
        self._postgres, self._role = postgres, role
        with postgres.connect(user=MASTER) as session:
            session.execute(f"create database {self.name} {options}")
        self.model = SourceModel(self.source(), lambda: self.connect(ADMIN))

    def source(self, includes=lambda schema, _table: schema != "excluded"):
        return PostgresSource(self._access, self.name, self.name, includes)

    async def _access(self):
        return Access(
            host=str(self._postgres.socket_directory),
            port=5432,
            user=INTEGRATION,
            password=await self._role.grant(),
            authority=None,
            volume=self.volume,
        )

    def connect(self, user=MASTER):
        return self._postgres.connect(self.name, user, client_encoding="UTF8")

    def run(self, *transactions):
        """The rows of the last one, if it has any."""
        with self.connect() as session:
            for statements in transactions:
                cursor = session.execute(statements)
            return cursor.fetchall() if cursor.description else None

    async def start(self, *transactions):
        """Run them, then create the slot and copy the tables. Those copies are not counted."""
        self.run(*transactions)
        await self.model.create()
        await self.model.check()
        self.model.copies.clear()
        return self.model


@pytest.fixture
async def database(postgres, role, request):
    """Its parameter, if any, are options of CREATE DATABASE."""
    made = Database(postgres, role, getattr(request, "param", ""))
    yield made
    await made.model.disconnect()
    await made.model.source.drop()
    with postgres.connect() as session:
        session.execute(f"drop database if exists {made.name} (force)")
