"""Dictionaries that follow a PostgreSQL source as a target would, for comparison with it."""

from __future__ import annotations

import asyncio
from collections import Counter

from psycopg import sql

from boreal.types import parse_lsn
from tests.support.waiting import TIMEOUT_S
from warehouse.errors import TableFailed
from warehouse.model import UNCHANGED, Change, Commit, Defined, Dropped, Position, Truncated


class SourceModel:
    """`connect` opens a session of a user who can read all tables."""

    def __init__(self, source, connect):
        self.source, self._connect = source, connect
        self.tables, self.failed = {}, {}
        self.copies = Counter()
        """By table name."""
        self.position = None
        self._rows, self._copied_at = {}, {}
        self._events, self._transaction = None, []

    async def create(self):
        self.position, tables = await self.source.create()
        self.tables = {table.id: table for table in tables}

    async def disconnect(self):
        if self._events:
            await self._events.aclose()
        self._events, self._transaction = None, []

    async def catch_up(self):
        """Apply all that is committed by now, and copy the tables that need it."""
        await self.follow()
        for table in list(self.tables.values()):
            if table.id not in self._rows and table.id not in self.failed and not table.problem:
                await self.copy(table.id)

    async def follow(self):
        with self._connect() as session:
            (end,) = session.execute("select pg_logical_emit_message(true, '', '')").fetchone()
        is_new = self._events is None
        self._events = self._events or self.source.events(self.position, [*self.tables.values()])
        async with asyncio.timeout(TIMEOUT_S):
            while is_new or self.position.offset <= parse_lsn(end):
                for event in await anext(self._events):
                    is_new = False
                    self._transaction.append(event)
                    if isinstance(event, Commit):
                        self._commit(event)

    async def copy(self, table_id):
        table = self.tables[table_id]
        self.copies[table.name] += 1
        try:
            async with self.source.snapshot(table_id) as snapshot:
                assert snapshot.table == table
                assert self.position.offset <= snapshot.start.offset <= snapshot.end.offset
                self._rows[table_id], self._copied_at[table_id] = {}, snapshot.start.offset
                async for batch in snapshot.rows():
                    for row in zip(*batch.to_pydict().values(), strict=True):
                        self._apply(Change(table_id, None, row))
        except TableFailed as error:
            self._rows.pop(table_id, None)
            self.failed[table_id] = error.message

    def _commit(self, commit):
        assert commit.offset >= self.position.offset
        for event in self._transaction[:-1]:
            if isinstance(event, Defined):
                self._define(event)
            elif isinstance(event, Dropped):
                del self.tables[event.table]
                self._rows.pop(event.table, None)
            elif event.table in self._rows and commit.offset > self._copied_at[event.table]:
                self._apply(event)
        self._transaction = []
        self.position = Position(history=self.position.history, offset=commit.offset)
        self.source.confirm(commit.offset)

    def _define(self, defined):
        self.tables[defined.table.id] = defined.table
        if not defined.keeps_rows or defined.table.problem:
            self._rows.pop(defined.table.id, None)
            self.failed.pop(defined.table.id, None)

    def _apply(self, change):
        table, rows = self.tables[change.table], self._rows[change.table]
        if isinstance(change, Truncated):
            rows.clear()
            return
        old = rows.pop(change.old_key, {})
        if change.row is not None:
            rows[tuple(change.row[index] for index in table.key)] = {
                column.id: old.get(column.id) if value is UNCHANGED else value
                for column, value in zip(table.columns, change.row, strict=True)
            }

    def named(self, name):
        (table,) = (table for table in self.tables.values() if table.name == name)
        return table

    def rows(self, name):
        return self._rows_of(self.named(name))

    def _rows_of(self, table):
        rows = self._rows[table.id].values()
        return {tuple(row.get(column.id) for column in table.columns) for row in rows}

    def problems(self):
        """By table name."""
        reasons = {
            each.name: each.problem or self.failed.get(each.id) for each in self.tables.values()
        }
        return {name: reason for name, reason in reasons.items() if reason}

    async def check(self):
        """Catch up, and compare names and rows of every table that has no problem."""
        await self.catch_up()
        with self._connect() as session:
            session.execute(
                "set datestyle = iso; set timezone = utc;"
                " set intervalstyle = postgres; set bytea_output = hex; set extra_float_digits = 3"
            )
            for table in self.tables.values():
                if table.id in self._rows:
                    names = [column.name for column in table.columns]
                    assert (names, self._rows_of(table)) == _select(session, table), table.name


def _select(session, table):
    name = sql.Identifier(table.schema, table.name).as_string(session)
    kind, oid = session.execute(
        "select relkind, oid::text from pg_class where oid = %s::regclass", (name,)
    ).fetchone()
    assert oid == table.id
    cursor = session.execute(f"select * from {'' if kind == 'p' else 'only'} {name}".encode())
    result, fields = cursor.pgresult, cursor.description

    def text(row, field):
        if (value := result.get_value(row, field)) is None:
            return None
        is_money = fields[field].type_display == "money"
        return (value.translate(None, b"$,") if is_money else value).decode()

    rows = {tuple(text(row, n) for n in range(len(fields))) for row in range(result.ntuples)}
    return [field.name for field in fields], rows
