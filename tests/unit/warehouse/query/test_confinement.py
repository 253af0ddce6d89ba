"""Goal: statements cannot change a replica, see hidden tables, or reach files and settings.

Method: try each route through the service, then try DuckDB's own guards without the translation.
Last, a seeded fuzz test mixes the tokens of all those statements.
"""

from __future__ import annotations

import random
from contextlib import closing, suppress

import duckdb
import pytest

from tests.unit.warehouse.query.test_translation import QUERIES, VALUES
from tests.unit.warehouse.query.warehouse import NAMESPACE
from warehouse.query.errors import StatementError
from warehouse.query.namespaces import begin

ORDERS = [("1", "10"), ("2", "25")]
REFUSED = """
insert into orders values (3, 3)
update orders set amount = 0
delete orders
truncate orders
merge into orders using orders o on true when matched then delete
drop view orders
drop schema public cascade
create schema other
create table t (a int)
create or replace view orders as select 1
select 1 into t
alter table orders rename to t
comment on table orders is 'x'
select 1; drop view orders
with gone as (delete from orders returning *) select * from gone
explain analyze delete from orders
explain delete from orders
prepare p as delete from orders
create macro m() as table select 1
create function f() returns int as 'select 1'
select * from query('select 1')
select * from query_table('orders')
select json_execute_serialized_sql('')
detach shop
attach 'other.duckdb'
use dev
set memory_limit = '1TB'
pragma database_list
call checkpoint()
checkpoint
commit
install json
load json
copy orders to 'orders.csv'
export database 'exported'
select * from _boreal.state
select * from shop."_BOREAL".state
select * from dev._boreal.marker
drop schema dev._boreal cascade
create view dev.public.v as select * from shop._boreal.state
select * from loading
select * from duckdb_tables
select * from duckdb_tables()
select * from main.sqlite_master
select * from system.main.duckdb_tables
select * from pg_catalog.pg_class
with a as (select * from duckdb_tables), duckdb_tables as (select 1) select * from a
with recursive duckdb_tables as (select * from duckdb_tables) select * from duckdb_tables
describe orders
select current_setting('temp_directory')
select getenv('HOME')
select * from glob('*')
select * from read_text('databases.json')
select * from "read_text"('databases.json')
select * from orders, lateral read_text('databases.json')
select * from 'databases.json'
select * from pandas_scan(1, 2, 3)
select * from ORDERS_IN_PYTHON
delete from svv_integration
""".strip().splitlines()


async def test_every_route_is_refused(shared):
    for sql in REFUSED:
        with pytest.raises(StatementError) as refusal:
            await shared.run(sql, database="shop")
        assert "db_" not in refusal.value.message.replace("duckdb_", ""), sql
    assert await shared.rows("select * from shop.public.orders order by 1") == ORDERS


async def test_only_published_tables_are_listed(shared):
    assert await shared.rows("select * from svv_all_tables") == [
        ("shop", "public", "orders", "TABLE")
    ]
    assert await shared.rows("select * from svv_all_schemas") == [
        ("dev", "public"),
        ("shop", "public"),
    ]
    columns = "select table_name, column_name, data_type from information_schema.columns"
    assert await shared.rows(columns, database="shop") == [
        ("orders", "id", "integer"),
        ("orders", "amount", "integer"),
    ]


async def test_another_namespace_has_none_of_it(shared):
    with pytest.raises(StatementError, match='database "shop" does not exist'):
        await shared.run("select * from shop.public.orders", namespace=NAMESPACE.replace("1", "3"))
    other = await shared.rows(
        "select * from svv_integration", namespace=NAMESPACE.replace("1", "3")
    )
    assert other == []


@pytest.mark.parametrize("writable", [None, "dev"])
def test_duckdb_itself_refuses_to_write_to_a_replica(shared, writable):
    namespace = shared.namespaces.get(NAMESPACE)
    shop = namespace.databases.get("shop").alias
    for sql in (f"DROP VIEW {shop}.public.orders", f"DELETE FROM {shop}._boreal.state"):
        with closing(namespace.statement_cursor()) as cursor:
            begin(cursor, writable and namespace.databases.get(writable))
            with pytest.raises(duckdb.TransactionException):
                cursor.execute(sql)


async def test_a_tables_name_is_not_a_path(shared, monkeypatch):
    monkeypatch.chdir(shared.namespaces.directory)
    for name in (f'"/../{NAMESPACE}/*.json"', f'"a/."."/{NAMESPACE}/*.json"'):
        with pytest.raises(StatementError, match="after a slash"):
            await shared.run(f"select * from {name}")


def test_duckdb_itself_refuses_other_files_and_settings(shared):
    outside = shared.namespaces.directory / "outside.txt"
    outside.write_text("text")
    with closing(shared.namespaces.get(NAMESPACE).statement_cursor()) as cursor:
        for path in (outside, outside.parent / NAMESPACE / ".." / outside.name):
            with pytest.raises(duckdb.PermissionException):
                cursor.execute("SELECT * FROM read_text(?)", [str(path)])
        with pytest.raises(duckdb.InvalidInputException, match="locked"):
            cursor.execute("SET enable_external_access = true")


@pytest.mark.parametrize("rounds", [300, pytest.param(10_000, marks=pytest.mark.long)])
async def test_mixed_up_statements_run_or_fail_plainly(warehouse, rounds):
    chance = random.Random(rounds)
    samples = [*REFUSED, *(f"select {sql}" for sql, _ in VALUES), *(sql for sql, _ in QUERIES)]
    samples.append("alter database shop integration refresh all tables in schema a , b")
    samples = [sql.replace("(", " ( ").replace(")", " ) ").split() for sql in samples]
    words = [word for sample in samples for word in sample]
    for _ in range(rounds):
        mixed = list(chance.choice(samples))
        for _ in range(chance.randint(1, 2)):
            at = chance.randrange(len(mixed) + 1)
            mixed[at : at + chance.randint(0, 2)] = chance.sample(words, chance.randint(0, 2))
        if "recursive" in mixed:  # it may have lost its end, and run until the time limit
            continue
        with suppress(StatementError):
            await warehouse.run(" ".join(mixed), database="shop")
    assert await warehouse.rows("select * from shop.public.orders order by 1") == ORDERS
