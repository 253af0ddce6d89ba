"""The tables of a `MysqlSource` as dictionaries, kept by the rules that replication follows."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import replace
from urllib.parse import urlsplit

from boreal.client.control import connect
from boreal.errors import BorealError
from boreal.rpc.edge import calling
from boreal.rpc.generated.compute_pb2 import GrantIntegrationRequest
from boreal.rpc.identity import AUTHORITY_FILE
from tests.e2e.mysql.cluster import rows as run
from tests.support.waiting import TIMEOUT_S, until_async
from warehouse.errors import TableFailed
from warehouse.interfaces import Access
from warehouse.model import Change, Commit, Defined, Dropped, Truncated
from warehouse.sources.mysql.catalog import Name, list_tables
from warehouse.sources.mysql.positions import committed_position
from warehouse.sources.mysql.session import connected
from warehouse.sources.mysql.source import MysqlSource


class Model:
    """Of the databases whose names begin with `schema`, which is the default one."""

    def __init__(self, cluster, schema):
        self.cluster, self.schema = cluster, schema
        self._access = None
        self.filter(lambda database, _: database.startswith(schema))
        self.known, self.rows, self.starts, self.failed = {}, {}, {}, {}
        self.copies = Counter()
        self.position = self._events = None

    async def connect(self):
        self._access = self._access or await _access(self.cluster.config)
        return self._access

    def filter(self, includes):
        self.source = MysqlSource(self.connect, self.schema, includes)

    def run(self, *statements):
        """In a new session. Returns the last one's rows."""
        with self.cluster.connect(database=self.schema) as session:
            return [run(session, statement) for statement in statements][-1]

    def id(self, name):
        return Name(self.schema, name).id

    async def create(self):
        await self.disconnect()
        self.position, tables = await self.source.create()
        self.known, self.rows, self.failed = {each.id: each for each in tables}, {}, {}

    async def disconnect(self):
        if self._events:
            await self._events.aclose()
        self._events = self._access = None

    async def copy(self, table):
        """The snapshot and its rows by key; None if the table is gone."""
        async with self.source.snapshot(table) as snapshot:
            if snapshot is None:
                return None
            rows = [
                row
                async for batch in snapshot.rows()
                for row in zip(*(each.to_pylist() for each in batch.columns), strict=True)
            ]
        by_key = {tuple(row[index] for index in snapshot.table.key): row for row in rows}
        assert len(by_key) == len(rows)
        return snapshot, by_key

    async def _copy_missing(self):
        for table in self.known.keys() - self.rows.keys() - self.failed.keys():
            try:
                copied = await self.copy(table)
            except TableFailed as error:
                self.failed[table] = error.message
                continue
            if copied and copied[0].table == self.known[table]:
                self.starts[table], self.rows[table] = copied[0].start.offset, copied[1]
                self.copies[Name.of(table).table] += 1

    async def catch_up(self):
        """Copy what is missing, and apply all that is committed by then."""
        async with asyncio.timeout(TIMEOUT_S):
            await until_async(self._step, "the source")

    async def _step(self):
        """None after an error that may pass; else whether every table is there or has failed."""
        try:
            await self._copy_missing()
            async with connected(self.connect) as session:
                end = await committed_position(session)
            is_new = self._events is None
            self._events = self._events or self.source.events(
                self.position, list(self.known.values())
            )
            transaction = []
            while is_new or transaction or self.position.offset < end.offset:
                for event in await anext(self._events):
                    transaction.append(event)
                    if isinstance(event, Commit):
                        self._commit(transaction)
                        transaction, is_new = [], False
        except BorealError as error:
            if not error.retryable:
                raise
            await self.disconnect()
            return None
        return self.known.keys() <= self.rows.keys() | self.failed.keys()

    def _commit(self, transaction):
        *events, commit = transaction
        assert commit.offset >= self.position.offset
        self.position = replace(self.position, offset=commit.offset)
        for event in events:
            if isinstance(event, Defined | Dropped):
                table = event.table.id if isinstance(event, Defined) else event.table
                for entries in (self.known, self.rows, self.failed):
                    entries.pop(table, None)
                if isinstance(event, Defined):
                    assert not event.keeps_rows
                    self.known[table] = event.table
            elif event.table in self.rows and commit.offset > self.starts[event.table]:
                self._apply(event, self.rows[event.table], self.known[event.table].key)

    @staticmethod
    def _apply(event: Change | Truncated, rows, key):
        if isinstance(event, Truncated):
            rows.clear()
            return
        rows.pop(event.old_key, None)
        if event.row is not None:
            rows[tuple(event.row[index] for index in key)] = tuple(event.row)

    async def check(self):
        """Catch up, and compare with new copies. Returns the tables copied since the last call."""
        await self.catch_up()
        async with connected(self.connect) as session:
            names = await list_tables(session, self.source._includes)
            tables = await self.source._read_tables(session, names)
        assert self.known == {each.id: each for each in tables.values()}
        for table, rows in self.rows.items():
            assert rows == (await self.copy(table))[1], table
        copied, self.copies = set(self.copies), Counter()
        return copied

    def table(self, name):
        return sorted(self.rows[self.id(name)].values())


async def _access(config):
    async with connect(config) as control:
        writer = (await control.writer()).instance
        with calling(writer, "GrantIntegration"):
            login = await control._agent(writer).GrantIntegration(GrantIntegrationRequest())
    return Access(
        host="127.0.0.1",
        port=urlsplit(config.dsn).port,
        user=login.user,
        password=login.password,
        authority=config.fleet.command_tls_dir / AUTHORITY_FILE,
        volume=login.volume_id,
    )


@asynccontextmanager
async def modelled(cluster, schema):
    """A model of a new database, which is dropped afterwards."""
    model = Model(cluster, schema)
    cluster.run(f"create database {schema}")
    try:
        await model.create()
        yield model
    finally:
        await model.disconnect()
        await model.source.drop()
        cluster.run(f"drop database if exists {schema}")
