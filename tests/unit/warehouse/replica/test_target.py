"""Goal: the target keeps its contract for names, loads, DDL and errors, with bounded resources.

Method: a real DuckDB, queried as a user would.
"""

from __future__ import annotations

import random
from dataclasses import replace

import pyarrow as pa
import pytest

from boreal.errors import NewerFormat
from tests.unit.warehouse.replica.database import Database, batch_of, column, table_of
from warehouse.errors import RowMissing, TableFailed
from warehouse.model import UNCHANGED, Change, Kind
from warehouse.replica import load
from warehouse.replica.errors import OutOfMemory
from warehouse.replica.target import DuckDbTarget

TABLE = table_of("t")
KEY = TABLE.columns[0]


def visible(database):
    return database.sql(
        "SELECT table_schema, table_name FROM information_schema.tables "
        "WHERE table_schema <> '_boreal' ORDER BY ALL"
    )


def test_state_is_stored_with_the_rows_or_not_at_all(database):
    database.copy(TABLE)
    with database.target.begin() as transaction:
        transaction.commit({"a": "1", "b": "it's \0", "c": "3"})
    with database.target.begin() as transaction:
        transaction.commit({"a": "2", "c": None, "unknown": None})
    with database.target.begin() as transaction:
        transaction.apply(TABLE, [Change(TABLE.id, None, ("1", "x"))])
        transaction.drop(TABLE.id)
    assert database.target.state() == {"a": "2", "b": "it's \0"}
    assert database.sql("FROM public.t") == []


def test_a_loaded_table_takes_changes_and_is_hidden_until_it_is_published(database):
    database.load(TABLE, [("1", "a"), ("2", "b")])
    database.target = DuckDbTarget(database.instance.cursor, "stream")
    database.apply(TABLE, (("1",), None), (None, ("2", "c")), (("9",), None))
    assert visible(database) == []
    database.commit(lambda transaction: transaction.publish(TABLE))
    assert database.sql("FROM public.t") == [(2, "c")]


def test_a_load_runs_beside_transactions_and_widens_over_its_commits(database, monkeypatch):
    monkeypatch.setattr(load, "_COMMIT_ROWS", 2)
    other = table_of("other", KEY, column(2, "v", Kind.DECIMAL))
    database.copy(TABLE)
    with database.target.begin() as transaction:
        transaction.truncate(TABLE)
        with database.target.load(other) as add:
            add(batch_of(other, [("1", "1"), ("2", "2"), ("3", "3.5")]))
            transaction.commit({})
            database.apply(TABLE, (None, ("1", "a")))
            add(batch_of(other, [("4", "4"), ("5", "5.25")]))
    database.commit(lambda transaction: transaction.publish(other))
    assert database.sql("SELECT sum(other.v) FROM public.other, public.t") == [(15.75,)]


def test_failed_and_replaced_loads_leave_nothing(database):
    with pytest.raises(TableFailed):
        database.load(TABLE, [("x", "a")])
    assert database.hidden_tables() == 0
    database.load(TABLE, [("1", "a")])
    database.copy(TABLE, [("2", "b")])
    assert database.sql("FROM public.t") == [(2, "b")]
    database.commit(lambda it: it.drop(TABLE.id), lambda it: it.drop(TABLE.id))
    assert (database.hidden_tables(), visible(database)) == (0, [])


@pytest.mark.parametrize("deleted_first", [False, True])
def test_an_unchanged_value_of_a_missing_row_is_an_error(database, deleted_first):
    database.copy(TABLE, [("1", "a")] if deleted_first else [])
    changes = [(("1",), None)] * deleted_first + [(("1",), ("2", UNCHANGED))]
    with pytest.raises(RowMissing):
        database.apply(TABLE, *changes)


@pytest.mark.parametrize("schema", ["main", "temp", "system", "stream", "memory", 'a."b;', "É"])
def test_names_stay_text(database, schema):
    names = ["rowid", "c2", 'a "b".c?', "é", "É", "is_inserted"]
    columns = [column(number, name) for number, name in enumerate(names, 1)]
    table = table_of("batch; --", *columns, schema=schema)
    database.copy(table)
    database.apply(table, (None, names))
    quoted = schema.replace('"', '""')
    assert database.sql(f'FROM stream."{quoted}"."batch; --"') == [tuple(names)]
    assert [name for name, *_ in database.instance.description] == names
    database.commit(lambda transaction: transaction.drop(table.id))
    assert visible(database) == []


@pytest.mark.parametrize(
    ("table", "reason"),
    [
        (table_of("t", schema="_Boreal"), "reserves the schema"),
        (table_of("t", schema="information_schema"), "reserves the schema"),
        (table_of("t", schema="PG_CATALOG"), "reserves the schema"),
        (table_of("u", KEY, column(2, "K")), 'columns "k" and "K" differ only in case'),
        (table_of("T"), '"public"."t" has the same name'),
        (table_of("t", schema="Public"), '"public"."t" has the same name'),
    ],
)
def test_a_name_that_duckdb_cannot_tell_apart_fails_the_later_table(database, table, reason):
    database.copy(TABLE, [("1", "a")])
    database.load(harmless := replace(table_of("harmless"), id=table.id))
    renamed = replace(table, columns=(KEY, replace(table.columns[1], id=2)))
    with pytest.raises(TableFailed, match=reason) as failure:
        database.commit(
            lambda it: it.alter(harmless, renamed),
            lambda it: it.publish(renamed),
            lambda it: it.truncate(TABLE),
        )
    assert failure.value.table == table.id
    assert database.sql("FROM public.t") == [(1, "a")]


def test_a_schema_is_shared_across_case_and_goes_with_its_last_table(database):
    upper, lower = table_of("a", schema="Sales"), table_of("b", schema="sales")
    database.copy(upper)
    database.copy(lower)
    database.commit(lambda transaction: transaction.drop(upper.id))
    assert database.sql("FROM sales.b") == []
    database.commit(lambda transaction: transaction.alter(lower, replace(lower, schema="new")))
    assert database.sql("FROM duckdb_schemas() WHERE schema_name ILIKE 'sales'") == []


@pytest.mark.parametrize(
    "change", [{"key": (1,)}, {"columns": (replace(KEY, kind=Kind.BIGINT), TABLE.columns[1])}]
)
def test_another_key_or_type_needs_a_copy(database, change):
    database.copy(TABLE)
    with database.target.begin() as transaction:
        assert not transaction.alter(TABLE, replace(TABLE, name="renamed", **change))
        transaction.commit({})
    assert visible(database) == [("public", "t")]


def test_a_newer_format_is_refused(database):
    database.sql("UPDATE _boreal.format SET number = number + 1")
    with pytest.raises(NewerFormat, match="Upgrade"):
        DuckDbTarget(database.instance.cursor, "stream")


def test_a_transaction_does_not_hold_its_batches(database):
    database.copy(TABLE)
    with database.target.begin() as transaction:
        before_bytes = pa.total_allocated_bytes()
        transaction.apply(TABLE, [Change(TABLE.id, None, ("1", "x" * 4_000_000))])
        assert pa.total_allocated_bytes() < before_bytes + 1_000_000


def test_lack_of_memory_is_not_the_fault_of_a_table():
    with Database(memory_limit="20MB", temp_directory="", threads="1") as database:
        database.copy(TABLE)
        with pytest.raises(OutOfMemory):
            database.apply(TABLE, (None, ("1", "x" * 30_000_000)))
        database.apply(TABLE, (None, ("1", "x")))


def test_rows_too_wide_for_the_memory_fail_their_table_alone(tmp_path):
    wide = table_of("wide")
    with Database(tmp_path / "s.duckdb", memory_limit="32MB", threads="1") as database:
        database.copy(TABLE)
        with pytest.raises(TableFailed, match="memory_mib"):
            database.load(wide, [(str(key), "x" * 100_000) for key in range(500)])
        assert database.hidden_tables() == 1
        database.apply(TABLE, (None, ("1", "x")))


def test_the_wal_stays_small_although_a_query_is_always_running(tmp_path):
    with Database(tmp_path / "s.duckdb", checkpoint_threshold="100KB") as database:
        database.copy(TABLE)
        reader = database.instance.cursor()
        reader.execute("BEGIN; FROM stream.public.t").fetchall()
        for number in range(10):
            with database.target.begin() as transaction:
                transaction.apply(TABLE, [Change(TABLE.id, None, ("1", "x" * 60_000))])
                transaction.commit({"position": str(number)})
        assert sum(path.stat().st_size for path in tmp_path.glob("*.wal")) < 200_000


@pytest.mark.long
def test_deleted_rows_are_reclaimed(tmp_path):
    generator, rows = random.Random(0), 300_000
    with Database(tmp_path / "s.duckdb", checkpoint_threshold="4MB") as database:
        database.copy(TABLE, [(str(key), "") for key in range(rows)])
        for _ in range(100):
            keys = map(str, generator.sample(range(rows), 20_000))
            database.apply(TABLE, *[((key,), (key, key)) for key in keys])
        [(stored,)] = database.sql("SELECT max(estimated_size) FROM duckdb_tables()")
        assert stored < 3 * rows
