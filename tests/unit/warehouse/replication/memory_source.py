"""A source in memory. It keeps its tables as of every commit, so any position can be checked."""

from __future__ import annotations

import asyncio
import time
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from itertools import count

import pyarrow as pa

from boreal.errors import Unreachable
from warehouse.errors import PositionLost
from warehouse.model import (
    UNCHANGED,
    Change,
    Column,
    Commit,
    Defined,
    Dropped,
    Kind,
    Position,
    Table,
    TableId,
    Truncated,
)

BAD = "not a number"
"""A value that no target can hold."""
_KEYS = 6


@dataclass
class MemorySnapshot:
    table: Table
    start: Position
    end: Position
    content: list
    gate: asyncio.Event | None = None
    estimated_rows: int = 0

    def batches(self):
        names = [each.name for each in self.table.columns]
        for first in range(0, len(self.content), 2):
            columns = zip(*self.content[first : first + 2], strict=True)
            yield pa.record_batch([pa.array(each, pa.string()) for each in columns], names=names)

    async def rows(self):
        for batch in self.batches():
            yield batch
        if self.gate:
            await self.gate.wait()


class MemorySource:
    """A commit's offset is its index in the history. Tables are `{id: (Table, {key: row})}`."""

    def __init__(self, random):
        self.random, self.numbers = random, count(10)
        self.history = "0"
        self.histories = {"0": [([], {})]}
        self.tables, self._events = {}, []
        self.confirmed = self.sent = self.connections = 0
        self.snapshots = []
        self.gates = {}
        """By table: its copies end only once that event is set."""
        self.outage = None
        self.violations = []

    @property
    def log(self):
        return self.histories[self.history]

    @property
    def head(self):
        return Position(history=self.history, offset=len(self.log) - 1)

    def tables_at(self, position):
        return self.histories[position.history][position.offset][1]

    # --- statements ---

    def commit(self):
        self.log.append((self._events, dict(self.tables)))
        self._events = []

    def backtrack(self, offset):
        past, self.history = self.log[: offset + 1], str(len(self.histories))
        self.histories[self.history] = past
        self.tables = dict(past[-1][1])

    def create_table(self, name=None):
        name = name or f"t{next(self.numbers)}"
        columns = tuple(Column(id=n, name=f"c{n}", kind=Kind.INTEGER) for n in range(3))
        table = Table(id=TableId(name), schema="public", name=name, columns=columns, key=(0,))
        self._define(table, {}, keeps_rows=False)
        return table.id

    def put(self, table_id, key, value=None):
        table, rows = self.tables[table_id]
        row = (key, *(value or str(next(self.numbers)) for _ in table.columns[1:]))
        self._change(table_id, (key,) if key in rows else None, row, row)

    def update(self, table_id, old_key, key):
        """The second column keeps its value, which is not sent."""
        row = (key, *self.tables[table_id][1][old_key][1:])
        self._change(table_id, (old_key,), row, (key, UNCHANGED, *row[2:]))

    def truncate(self, table_id):
        self.tables[table_id] = (self.tables[table_id][0], {})
        self._events.append(Truncated(table_id))

    def drop_table(self, table_id):
        del self.tables[table_id]
        self._events.append(Dropped(table_id))

    def _change(self, table_id, old_key, row, sent):
        table, rows = self.tables[table_id]
        rows = {key: each for key, each in rows.items() if (key,) != old_key}
        self.tables[table_id] = (table, {**rows, row[0]: row} if row else rows)
        if not table.problem:
            self._events.append(Change(table_id, old_key, sent))

    def _define(self, table, rows, *, keeps_rows):
        self.tables[table.id] = (table, rows)
        self._events.append(Defined(table=table, keeps_rows=keeps_rows))

    def random_transaction(self, *, ddl=0.06):
        for _ in range(self.random.choice((0, 1, 1, 2, 8))):
            if len(self.tables) < 3:
                self.create_table()
            table_id = self.random.choice(sorted(self.tables))
            (self._random_ddl if self.random.random() < ddl else self._random_dml)(table_id)
        self.commit()

    def _random_dml(self, table_id):
        rows = self.tables[table_id][1]
        key, other = (str(self.random.randrange(_KEYS)) for _ in range(2))
        kind = self.random.random()
        if key not in rows or kind < 0.2:
            self.put(table_id, key, BAD if kind < 0.01 else None)
        elif kind < 0.4:
            self._change(table_id, (key,), None, None)
        else:
            self.update(table_id, key, key if other in rows else other)

    def _random_ddl(self, table_id):
        (table, rows), number = self.tables[table_id], next(self.numbers)
        match self.random.randrange(9):
            case 0:
                self.truncate(table_id)
            case 1:
                self.drop_table(table_id)
                if table.name == table_id and self.random.random() < 0.5:
                    self.create_table(table_id)
            case 2:
                added = (*table.columns, Column(id=number, name=f"c{number}", kind=Kind.INTEGER))
                wider = {key: (*row, None) for key, row in rows.items()}
                self._define(replace(table, columns=added), wider, keeps_rows=True)
            case 3 if len(table.columns) > 2:
                narrower = {key: row[:-1] for key, row in rows.items()}
                self._define(replace(table, columns=table.columns[:-1]), narrower, keeps_rows=True)
            case 4:
                rewritten = {key: (key, str(number), *row[2:]) for key, row in rows.items()}
                self._define(table, rewritten, keeps_rows=False)
            case 5:
                other, other_rows = self.tables[self.random.choice(sorted(self.tables))]
                self._define(replace(table, name=other.name), rows, keeps_rows=True)
                self._define(replace(other, name=table.name), other_rows, keeps_rows=True)
            case 6:
                problem = "" if table.problem else "it has no primary key"
                self._define(replace(table, problem=problem), rows, keeps_rows=True)
            case _:
                self._define(table, rows, keeps_rows=True)

    def repair(self):
        """Remove whatever fails a table, in a way that has it tried again."""
        for table, rows in list(self.tables.values()):
            good = {key: row for key, row in rows.items() if BAD not in row}
            self._define(replace(table, problem=""), good, keeps_rows=False)
        self.commit()

    # --- reading ---

    def events_of(self, offset):
        return [*self.log[offset][0], Commit(offset=offset, unix_s=time.time())]

    def take_snapshot(self, table_id, not_before):
        """As of some commit between its `start` and its `end`."""
        choices = range(min(not_before, self.head.offset), self.head.offset + 1)
        start, actual, end = sorted(self.random.choices(choices, k=3))
        if (found := self.log[actual][1].get(table_id)) is None:
            return None
        start, end = (Position(history=self.history, offset=each) for each in (start, end))
        return MemorySnapshot(found[0], start, end, [*found[1].values()], self.gates.get(table_id))

    def check_connection(self, after, known):
        if after.history != self.history:
            raise PositionLost("the cluster was backtracked")
        if after.offset < self.confirmed:
            self.violations.append(f"{after} is needed, but {self.confirmed} was confirmed")
        if set(known) != {table for table, _ in self.tables_at(after).values()}:
            self.violations.append(f"the known tables are not those at {after}")

    # --- Source ---

    async def create(self):
        if self.outage:
            raise self.outage
        self.confirmed = self.sent = self.head.offset
        return self.head, [table for table, _ in self.log[-1][1].values()]

    async def events(self, after, known):
        if self.outage:
            raise self.outage
        self.check_connection(after, known)
        self.sent, connection = after.offset, self.connections
        while (connection, after.history, self.outage) == (self.connections, self.history, None):
            if self.sent == self.head.offset:
                yield [Commit(offset=self.sent, unix_s=time.time())]
                await asyncio.sleep(0.002)
                continue
            self.sent += 1
            events = self.events_of(self.sent)
            cut = self.random.randrange(len(events))
            yield events[:cut]
            yield events[cut:]
        raise Unreachable("the connection broke")

    def confirm(self, offset):
        self.confirmed = max(self.confirmed, offset)

    @asynccontextmanager
    async def snapshot(self, table):
        self.snapshots.append(table)
        yield self.take_snapshot(table, self.sent)

    async def drop(self):
        if self.outage:
            raise self.outage
        self.confirmed = 0
