"""Each Iceberg snapshot equals the source's table at one commit, and costs what has changed.

Method: changes go through a staging database in memory, and each export is called by the test, into
a directory. A store that fails at its Nth write stands for a crash there.
"""

from __future__ import annotations

import itertools
import json
import os
import random
import shutil
import time
from dataclasses import replace
from datetime import UTC, date, datetime
from decimal import Decimal

import duckdb
import pytest

from boreal.archive.url import Location
from boreal.errors import ArchiveDenied, ArchiveUnreachable
from tests.unit.warehouse.iceberg.tables import (
    DATABASE,
    EVERY_KIND,
    EVERY_VALUE,
    batch,
    data_files,
    describe,
    directory_of,
    opened,
    rows_of,
    state,
    table,
)
from warehouse.iceberg import journal
from warehouse.iceberg.columns import storable
from warehouse.iceberg.export import Exporter
from warehouse.iceberg.store import NotOurs, TableStore
from warehouse.iceberg.target import IcebergTransaction
from warehouse.model import UNCHANGED, Change, Column, Kind
from warehouse.replica.target import DuckDbTarget

ITEMS = table("items", Kind.INTEGER, Kind.TEXT)
OTHER = table("other", Kind.INTEGER, Kind.TEXT)
FILE_ROWS = 2048
"""The fewest that a full file can have."""


class FailingStore(TableStore):
    writes_left = None

    def put(self, name, data):
        self._count()
        super().put(name, data)

    def delete(self, names):
        for name in names:
            self._count()
            super().delete([name])

    def _count(self):
        if self.writes_left == 0:
            raise ArchiveUnreachable("it is down")
        if self.writes_left:
            self.writes_left -= 1


class Stream:
    def __init__(self, root, owner="ours", retention_s=0):
        self.root, self.owner, self.retention_s = root, owner, retention_s
        self.instance = duckdb.connect(config={"threads": 1})
        self.instance.execute("SET GLOBAL TimeZone = 'UTC'")
        self.staging = DuckDbTarget(self.instance.cursor, "memory")
        with self.staging.connection() as connection:
            journal.prepare(connection)
        self.at_source, self.offset, self.store = {}, 0, None
        self.restart()

    def restart(self):
        if self.store:
            self.store.close()
        self.store = FailingStore(Location("file", "", str(self.root)), self.owner)
        self.exporter = Exporter(
            self.staging,
            self.store,
            DATABASE,
            describe,
            retention_s=self.retention_s,
            file_bytes=12_000,
            on_progress=lambda: None,
        )

    def commit(self, change):
        self.offset += 1
        with self.staging.begin() as staged:
            transaction = IcebergTransaction(staged, self.offset, lambda _: None)
            change(transaction)
            transaction.commit(state(self.offset, *self.at_source.values()))

    def copy(self, of, rows):
        self.at_source[of.id] = of
        with self.staging.load(storable(of)) as add:
            add(batch(of, rows))
        self.commit(lambda transaction: transaction.publish(of))

    def apply(self, of, *pairs):
        changes = [Change(of.id, old_key, row) for old_key, row in pairs]
        self.commit(lambda transaction: transaction.apply(of, changes))

    def alter(self, before, **changed):
        self.at_source[before.id] = after = replace(before, **changed)
        self.commit(lambda transaction: transaction.alter(before, after))
        return after

    def exported(self, of):
        self.exporter.export()
        assert self.exporter.failed == {}
        return opened(self.root, of)

    def files(self):
        return {path: path.read_bytes() for path in self.root.rglob("*") if path.is_file()}

    def assert_only_needed_files(self, of):
        """Those of one snapshot."""
        found = {f"file://{path}" for path in directory_of(self.root, of).glob("data/*")}
        assert found == data_files(opened(self.root, of))
        metadata = directory_of(self.root, of) / "metadata"
        assert len(list(metadata.iterdir())) == 5
        assert len({path.read_bytes() for path in metadata.glob("v*.json")}) == 1


@pytest.fixture
def streams(tmp_path):
    made = []

    def make(**options):
        made.append(Stream(tmp_path / "lake", **options))
        return made[-1]

    yield make
    for each in made:
        each.store.close()
        each.instance.close()


@pytest.fixture
def stream(streams):
    return streams()


def items(count):
    return [(str(2 * n), "old") for n in range(count)]


def test_the_directory_is_closed_to_other_accounts_also_if_it_was_open(stream):
    stream.copy(ITEMS, items(1))
    stream.exported(ITEMS)
    assert stream.root.stat().st_mode & 0o077 == 0
    stream.root.chmod(0o755)
    stream.restart()
    stream.exported(ITEMS)
    assert stream.root.stat().st_mode & 0o077 == 0


def test_no_row_is_written_to_a_directory_that_cannot_be_closed(stream):
    stream.root.mkdir()
    stream.root.chmod(0o1777)
    stream.copy(ITEMS, items(1))
    with pytest.raises(ArchiveDenied, match="every account could read"):
        stream.exporter.export()
    assert not list(stream.root.rglob("*.parquet"))


def test_every_kind_of_value_is_exact(stream):
    stream.copy(EVERY_KIND, [EVERY_VALUE, ("1", *[None] * (len(EVERY_VALUE) - 1))])
    full, nulls = rows_of(stream.exported(EVERY_KIND))
    assert full == (
        *(-(2**63), True, -32768, 1.5, 1e300, Decimal(EVERY_VALUE[5]), Decimal(EVERY_VALUE[6])),
        *("it's ü", b"\x00\xff", date(2024, 2, 29), "24:00:00"),
        datetime.fromisoformat(EVERY_VALUE[11]),
        datetime(2024, 2, 29, 12, 0, 0, 1, UTC),
        *EVERY_VALUE[13:16],
        [1, None, 3],
    )
    assert set(nulls) == {1, None}


def test_only_the_files_with_changed_keys_are_rewritten(stream):
    stream.copy(ITEMS, items(4 * FILE_ROWS))
    before = data_files(stream.exported(ITEMS))
    key = str(2 * FILE_ROWS)  # the second file's first
    stream.apply(ITEMS, ((key,), (key, "new")))
    iceberg = stream.exported(ITEMS)
    assert (len(before), len(before - data_files(iceberg))) == (4, 1)
    assert data_files(iceberg, row_filter=f"c0 = {key}") == data_files(iceberg) - before
    assert rows_of(iceberg, row_filter="c1 = 'new'") == [(int(key), "new")]
    assert iceberg.current_snapshot().summary["boreal.source-offset"] == str(stream.offset)
    stream.assert_only_needed_files(ITEMS)

    unchanged = stream.files()
    stream.restart()
    stream.exporter.export()
    assert stream.files() == unchanged


def test_small_files_do_not_accumulate(stream):
    stream.copy(ITEMS, items(2 * FILE_ROWS))
    for key in ("1", "3", "5", "90001", "90002", "90003"):
        stream.apply(ITEMS, (None, (key, "new")))
        stream.exporter.export()
    assert len(data_files(opened(stream.root, ITEMS))) == 4


KEYS = {
    Kind.TEXT: lambda n: f"{'aZü'[n % 3]}{n}",
    Kind.BINARY: lambda n: f"\\x{n * 40503 % 65536:04x}",
    Kind.DECIMAL: lambda n: f"{n - 3000}.5",
    Kind.DOUBLE: lambda n: repr((n - 3000) / 7),
    Kind.TIMESTAMPTZ: lambda n: f"{n // 2 + 1:04}-01-01 00:00:00.{n % 2 + 1}+00",
}


@pytest.mark.parametrize(
    "kind", [x if x is Kind.TEXT else pytest.param(x, marks=pytest.mark.long) for x in KEYS]
)
def test_random_changes_with_a_key_of_two_columns(stream, kind):
    chance = random.Random(kind.value)
    of = table("pairs", Kind.INTEGER, kind, Kind.INTEGER, Kind.INTEGER, key=(0, 1))

    def key(n):
        return (str(n % 2), KEYS[kind](n))

    model = dict.fromkeys(range(7000), 0)
    stream.copy(of, [(*key(n), str(n), "0") for n in model])
    stream.exporter.export()
    for step in range(1, 5):
        old, new = (
            chance.choice(list(model)),
            chance.randrange(7000 + 200 * step, 7200 + 200 * step),
        )
        changes = [(key(old), (*key(new), str(new), UNCHANGED))]
        model[new] = model.pop(old)
        if step == 3:  # whole files
            changes += [(key(n), None) for n in model if n % 2 == 0]
            model = {n: value for n, value in model.items() if n % 2}
        changes.append((key(old := chance.choice(list(model))), (*key(old), str(old), str(step))))
        model[old] = step
        stream.apply(of, *changes)
        assert rows_of(stream.exported(of), selected_fields=("c2", "c3")) == sorted(model.items())


def test_columns_evolve(stream):
    stream.copy(ITEMS, [("1", "one")])
    files = data_files(stream.exported(ITEMS))
    key, text = ITEMS.columns
    added = Column(id=7, name="c1", kind=Kind.DECIMAL)
    wider = stream.alter(ITEMS, columns=(key, replace(text, name="label"), added))
    iceberg = stream.exported(wider)
    assert iceberg.scan().to_arrow().to_pylist() == [{"c0": 1, "label": "one", "c1": None}]
    assert data_files(iceberg) == files

    for row in (("2", "two", "7"), ("3", "three", "0.25")):  # the second raises the scale
        stream.apply(wider, (None, row))
        iceberg = stream.exported(wider)
    assert [row[2] for row in rows_of(iceberg)] == [None, 7, Decimal("0.25")]

    stream.alter(stream.alter(wider, columns=(key,)), columns=wider.columns)
    assert rows_of(stream.exported(wider)) == [(n, None, None) for n in (1, 2, 3)]


def test_truncate_rename_swap_and_drop(stream):
    stream.copy(ITEMS, [("1", "item")])
    stream.copy(OTHER, [("1", "other")])
    stream.exporter.export()
    aside = stream.alter(ITEMS, schema="..", name="../A b")
    assert rows_of(stream.exported(aside)) == [(1, "item")]
    assert directory_of(stream.root, aside).resolve().parent.parent == stream.root / DATABASE
    assert not directory_of(stream.root, ITEMS).exists()

    stream.alter(OTHER, name="items")
    swapped = stream.alter(aside, schema="public", name="other")
    assert rows_of(stream.exported(ITEMS)) == [(1, "other")]
    assert rows_of(stream.exported(OTHER)) == [(1, "item")]

    for _ in range(2):
        stream.commit(lambda transaction: transaction.truncate(swapped))
        assert rows_of(stream.exported(swapped)) == []
    stream.at_source.clear()
    stream.commit(lambda transaction: [transaction.drop(x.id) for x in (ITEMS, OTHER)])
    stream.exporter.export()
    assert list(stream.files()) == [stream.root / ".boreal" / "ours"]


def test_readers_keep_the_last_snapshot_during_a_new_copy(stream):
    stream.copy(ITEMS, [("1", "one")])
    identity = stream.exported(ITEMS).metadata.table_uuid
    stream.commit(lambda transaction: transaction.drop(ITEMS.id))
    assert rows_of(stream.exported(ITEMS)) == [(1, "one")]
    stream.copy(table("items", Kind.INTEGER, Kind.BIGINT), [("1", "1")])
    iceberg = stream.exported(ITEMS)
    assert (rows_of(iceberg), iceberg.metadata.table_uuid) == ([(1, 1)], identity)


def test_snapshots_stay_readable_until_they_expire(streams):
    stream = streams(retention_s=3600)
    stream.copy(ITEMS, [("1", "first")])
    for text in ("second", "third"):
        stream.exporter.export()
        stream.apply(ITEMS, (("1",), ("1", text)))
    iceberg = stream.exported(ITEMS)
    found = [rows_of(iceberg, snapshot_id=each.snapshot_id) for each in iceberg.snapshots()]
    assert found == [[(1, "first")], [(1, "second")], [(1, "third")]]

    stream.retention_s = 0
    stream.restart()
    assert rows_of(stream.exported(ITEMS)) == [(1, "third")]
    assert len(list(stream.root.rglob("*.parquet"))) == 1


@pytest.mark.parametrize("days", [30, -30])
def test_a_jump_of_the_clock_keeps_the_current_rows(streams, monkeypatch, days):
    stream = streams(retention_s=3600)
    stream.copy(ITEMS, items(FILE_ROWS + 1500))  # one file stays that of the first snapshot
    expected = rows_of(stream.exported(ITEMS))
    for step, offset_s in enumerate((0, days * 86400, 0)):
        now_ms = int(time.time() + offset_s) * 1000
        for module in ("export", "rewrite"):
            monkeypatch.setattr(f"warehouse.iceberg.{module}.now_ms", lambda now_ms=now_ms: now_ms)
        assert rows_of(stream.exported(ITEMS)) == expected
        stream.apply(ITEMS, (("0",), ("0", str(step))))
        expected[0] = (0, str(step))
        assert rows_of(stream.exported(ITEMS)) == expected


@pytest.mark.parametrize("restarts", [True, pytest.param(False, marks=pytest.mark.long)])
def test_an_export_can_end_at_any_write(stream, restarts):
    stream.copy(ITEMS, items(FILE_ROWS + 1500))
    stream.exporter.export()
    before = "old"

    def first_text():
        rows = rows_of(opened(stream.root, ITEMS))
        assert len(rows) == FILE_ROWS + 1500
        return rows[0][1]

    for writes in itertools.count():
        stream.apply(ITEMS, (("0",), ("0", after := str(writes))))
        stream.store.writes_left = writes
        try:
            stream.exporter.export()
            break
        except ArchiveUnreachable:
            assert first_text() in (before, after)
        stream.store.writes_left = None
        if restarts:
            stream.restart()
        stream.exporter.export()
        assert first_text() == (before := after)
        stream.assert_only_needed_files(ITEMS)
    assert writes > 5


def test_a_lost_staging_database_or_table_is_written_anew(streams):
    first, second = streams(), streams()
    first.copy(ITEMS, [("1", "first")])
    first.exporter.export()
    second.copy(ITEMS, [("2", "second")])
    assert rows_of(second.exported(ITEMS)) == [(2, "second")]
    shutil.rmtree(second.root)
    assert rows_of(second.exported(ITEMS)) == [(2, "second")]


def test_each_stream_fills_an_emptied_location(streams):
    first, second = streams(), streams()
    second.copy(ITEMS, [("1", "idle")])
    second.exporter.export()
    os.utime(second.root / ".boreal" / second.owner, (0, 0))  # it was claimed long ago
    second.exporter.export()
    shutil.rmtree(second.root)
    first.exporter.export()
    assert rows_of(second.exported(ITEMS)) == [(1, "idle")]


def test_a_long_backlog_is_condensed(stream):
    stream.copy(ITEMS, [("1", "one")])
    stream.exporter.export()
    stream.apply(ITEMS, (None, ("2", "two")))
    with stream.staging.connection() as connection:
        journal.condense(connection, max_key_bytes=3)
        assert list(journal.changed_keys(connection, ITEMS.id)) == []
    assert rows_of(stream.exported(ITEMS)) == [(1, "one"), (2, "two")]


@pytest.mark.parametrize(
    ("kind", "value"), [(Kind.DATE, "infinity"), (Kind.TIMESTAMPTZ, "-infinity")]
)
def test_infinity_fails_its_table_alone_until_it_is_gone(stream, kind, value):
    of = table("dates", Kind.INTEGER, kind, {"kind": kind, "is_array": True})
    stream.copy(of, [("1", value, None)])
    stream.copy(ITEMS, [("1", "one")])
    for column, row in (("c1", ("1", None, f"{{{value}}}")), ("c2", ("1", None, "{}"))):
        stream.exporter.export()
        assert f'"{column}" has the value infinity' in stream.exporter.failed[of.id]
        stream.apply(of, (("1",), row))
    assert rows_of(opened(stream.root, ITEMS)) == [(1, "one")]
    assert rows_of(stream.exported(of)) == [(1, None, [])]


def test_a_table_that_cannot_be_exported_serves_no_rows_until_it_can(stream):
    of = table("dates", Kind.INTEGER, Kind.DATE)
    stream.copy(of, [("1", None), ("2", None)])
    stream.exported(of)
    stream.apply(of, (("1",), None), (("2",), ("2", "infinity")))
    for _ in range(2):
        stream.exporter.export()
        assert of.id in stream.exporter.failed
        with pytest.raises(FileNotFoundError):
            opened(stream.root, of)
    stream.apply(of, (("2",), ("2", None)))
    assert rows_of(stream.exported(of)) == [(2, None)]


def test_a_table_that_exceeds_the_memory_fails_alone(stream):
    stream.copy(OTHER, [(str(n), f"{n:020000}") for n in range(2000)])
    stream.copy(ITEMS, [("1", "one")])
    stream.instance.execute("SET temp_directory = ''; SET memory_limit = '80MB'")
    stream.exporter.export()
    assert "too large" in stream.exporter.failed[OTHER.id]
    assert rows_of(opened(stream.root, ITEMS)) == [(1, "one")]


def test_a_location_that_is_in_use_is_refused(streams):
    ours, theirs = streams(), streams(owner="theirs")
    for each in (ours, theirs):
        each.copy(ITEMS, [("1", each.owner)])
    ours.root.mkdir()
    (foreign := ours.root / "notes.txt").write_text("keep")
    with pytest.raises(NotOurs, match="not empty"):
        ours.exporter.export()
    assert ours.files() == {foreign: b"keep"}
    foreign.unlink()
    ours.exporter.export()
    files = ours.files()
    with pytest.raises(NotOurs, match="another integration, ours"):
        theirs.exporter.export()
    assert ours.files() == files


def test_foreign_files_in_a_table_stay(stream):
    stream.copy(ITEMS, [("1", "one")])
    stream.exporter.export()
    (foreign := directory_of(stream.root, ITEMS) / "data" / "0.parquet").write_text("keep")
    stream.apply(ITEMS, (None, ("2", "two")))
    stream.exporter.export()
    stream.at_source.clear()
    stream.commit(lambda transaction: transaction.drop(ITEMS.id))
    stream.exporter.export()
    assert set(stream.files()) == {stream.root / ".boreal" / "ours", foreign}


@pytest.mark.parametrize(
    ("version", "properties", "reason"),
    [(2, {}, "another writer's"), (1, {"boreal.format": "2"}, "newer release")],
)
def test_a_foreign_commit_stops_its_table(stream, version, properties, reason):
    stream.copy(ITEMS, [("1", "one")])
    stream.exporter.export()
    directory = directory_of(stream.root, ITEMS) / "metadata"
    metadata = json.loads((directory / "v1.metadata.json").read_text())
    metadata["properties"] |= properties
    (directory / f"v{version}.metadata.json").write_text(json.dumps(metadata))
    files = stream.files()
    stream.apply(ITEMS, (None, ("2", "two")))
    stream.exporter.export()
    assert reason in stream.exporter.failed[ITEMS.id]
    stream.at_source.clear()
    stream.commit(lambda transaction: transaction.drop(ITEMS.id))
    stream.exporter.export()
    assert stream.files() == files
