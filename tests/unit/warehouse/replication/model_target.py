"""A target in memory that checks replication's invariant at every commit, and fails on demand."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import dataclass, replace
from threading import Lock

from tests.unit.warehouse.replication.memory_source import BAD
from warehouse.errors import RowMissing, TableFailed
from warehouse.interfaces import Export
from warehouse.model import UNCHANGED, Table, TableState
from warehouse.replication import stored


@dataclass(frozen=True)
class Stored:
    table: Table
    rows: dict
    is_published: bool = False


class ModelTarget:
    """It is its own Destination. What is wrong goes to the source's `violations`."""

    def __init__(self, source):
        self.source, self.tables, self.entries = source, {}, {}
        self.loading, self.lock = None, Lock()
        self.commits = self.opened = 0
        self.fault = lambda step: None
        """Called with "apply", "load", "before commit" and "after commit". It may raise."""

    def visible(self):
        with self.lock:
            return {t: (s.table, s.rows) for t, s in self.tables.items() if s.is_published}

    def expect(self, condition, otherwise):
        if not condition:
            self.source.violations.append(otherwise)

    def check(self):
        progress, entries = stored.decode(self.entries)
        there = self.source.tables_at(progress.position) if progress.position else {}
        synced = [t for t, each in entries.items() if each.state is TableState.SYNCED]
        expected = {each: there.get(each) for each in synced}
        self.expect(self.visible() == expected, f"{self.visible()} is not {expected}")
        self.expect(set(self.tables) <= set(entries), "a table was forgotten, but not dropped")

    def open(self):
        self.opened += 1
        return self

    def database(self):
        return "model"

    def export(self):
        return Export()

    def release(self, *, keep_exported):
        pass

    def close(self):
        pass

    def state(self):
        return dict(self.entries)

    @contextmanager
    def begin(self):
        yield _Transaction(self)

    @contextmanager
    def load(self, table):
        self.expect(table.id not in self.visible(), "a published table is loaded")
        rows, self.loading = {}, table.id

        def write(batch):
            self.fault("load")
            for row in zip(*(each.to_pylist() for each in batch.columns), strict=True):
                rows[row[0]] = _held(table, row)

        try:
            yield write
            with self.lock:
                self.tables[table.id] = Stored(table, rows)
        finally:
            self.loading = None


def _held(table, row):
    if BAD in row:
        raise TableFailed(table.id, f"{BAD!r} is no integer")
    return row


class _Transaction:
    def __init__(self, target):
        self._target, self._changed = target, {}

    def _get(self, table):
        found = self._changed.get(table.id, self._target.tables.get(table.id))
        self._target.expect(found and found.table == table, f"{table} is not {found}")
        return found

    def _set(self, table_id, value):
        self._target.expect(table_id != self._target.loading, "a table is changed during its load")
        self._changed[table_id] = value

    def apply(self, table, changes):
        self._target.fault("apply")
        rows = dict(self._get(table).rows)
        for change in changes:
            old = rows.pop(change.old_key[0], None) if change.old_key else None
            if change.row is not None:
                if old is None and UNCHANGED in change.row:
                    raise RowMissing(table.id, "an updated row is missing")
                pairs = zip(change.row, old or [None] * len(table.columns), strict=True)
                row = tuple(kept if new is UNCHANGED else new for new, kept in pairs)
                rows[row[0]] = _held(table, row)
        self._set(table.id, replace(self._get(table), rows=rows))

    def truncate(self, table):
        self._set(table.id, replace(self._get(table), rows={}))

    def alter(self, before, after):
        if len(after.columns) == 5:
            return False
        ids, found = [each.id for each in before.columns], self._get(before)
        rows = {
            key: tuple(dict(zip(ids, row, strict=True)).get(each.id) for each in after.columns)
            for key, row in found.rows.items()
        }
        self._set(after.id, replace(found, table=after, rows=rows))
        return True

    def publish(self, table):
        self._set(table.id, replace(self._get(table), is_published=True))

    def drop(self, table):
        self._set(table, None)

    def commit(self, state):
        target = self._target
        target.fault("before commit")
        with target.lock:
            target.tables = {t: s for t, s in {**target.tables, **self._changed}.items() if s}
            target.entries = {
                key: text for key, text in {**target.entries, **state}.items() if text
            }
        target.commits += 1
        target.check()
        target.fault("after commit")
