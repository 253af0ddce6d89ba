"""Goal: whatever is written and whatever dies, the warehouse ends with the source's tables, and no
query on the way sees a part of a transaction.

Method: seeded DML and DDL beside bank transfers between two tables, which are also rewritten so
that they are copied again. Meanwhile the warehouse and the writer are killed, and the writer is
switched. A client sums the balances in the warehouse all the time. Any error of a write but a lost
connection or a deadlock fails the test: an integration must not harm its source.
"""

from __future__ import annotations

import json
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from decimal import Decimal
from random import Random

import psycopg
import pymysql
import pytest

from tests.e2e.roles import settled
from tests.e2e.zero_etl.replicated import replicated
from tests.support.random_sql import RandomSql, source_tables
from tests.support.seeds import sample
from tests.support.sql import MYSQL_CONNECTION_ERRORS
from tests.support.waiting import until

_GIVEN_SEEDS = [int(each) for each in os.environ.get("BOREAL_ETL_SEEDS", "").split(",") if each]
MORE_SEEDS = _GIVEN_SEEDS or sample("zero-ETL", range(2, 20))
ACCOUNTS, BALANCE = 200, 100
TRANSACTIONS_A_STEP = 30
ALL_FAULTS = "warehouse+writer+switch+warehouse_briefly"
_DEADLOCK, _READ_ONLY = 1213, (1290, 1836)


def was_interrupted(error):
    """Whether a fault or another client ended the transaction."""
    if isinstance(error, pymysql.Error):
        return error.args[0] in {*MYSQL_CONNECTION_ERRORS, _DEADLOCK, *_READ_ONLY}
    return error.sqlstate is None or error.sqlstate.startswith(("08", "57P", "40P01"))


class Client:
    """Repeats `step` in a thread, and counts its successes."""

    def __init__(self, pool, stop, step):
        self.done = 0
        self._stop, self._step = stop, step
        self.future = pool.submit(self._run)

    def _run(self):
        while not self._stop.wait(0.03):
            self.done += bool(self._step())

    def advance(self, steps):
        goal = self.done + steps
        until(lambda: self.future.done() or self.done >= goal, "a client to make progress")
        if self.future.done():
            self.future.result()


class Writes:
    """A step of a Client: one transaction of `statements(query)`."""

    def __init__(self, source, statements):
        self._source, self._statements, self._connection = source, statements, None

    def __call__(self):
        try:
            self._connection = self._connection or self._source.connect()
            for each in ("begin", *self._statements(self._query), "commit"):
                self._query(each)
        except (psycopg.Error, pymysql.Error) as error:
            self.close()
            if not was_interrupted(error):
                raise
            return False
        return True

    def _query(self, statement):
        with self._connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def close(self):
        if self._connection:
            self._connection.close()
        self._connection = None


def open_bank(source):
    rows = ", ".join(f"({number}, {BALANCE})" for number in range(ACCOUNTS))
    for table in ("checking", "savings"):
        source.query(f"create table {table} (id int primary key, balance int not null)")
        source.query(f"insert into {table} values {rows}")


def rewrite(source, engine, step):
    """Have one table of the bank copied again, beside the other."""
    table, kind = ("checking", "savings")[step % 2], ("bigint", "int")[step // 2]
    change = f"modify balance {kind}" if engine == "mysql" else f"alter balance type {kind}"
    source.query(f"alter table {table} {change}")


def transfer(chance):
    amount = chance.randint(-50, 50)
    return [
        f"update checking set balance = balance - {amount} where id = {chance.randrange(ACCOUNTS)}",
        f"update savings set balance = balance + {amount} where id = {chance.randrange(ACCOUNTS)}",
    ]


def audit(warehouse):
    """False while the warehouse is down, or one of the tables is being copied."""
    both = " union all ".join(
        f"select balance from {warehouse.schema}.{table}" for table in ("checking", "savings")
    )
    found = warehouse.attempt(f"select count(*), sum(balance)::bigint from ({both}) balances")
    assert found in (None, [(2 * ACCOUNTS, 2 * ACCOUNTS * BALANCE)])
    return found


@contextmanager
def clients(*steps):
    stop = threading.Event()
    with ThreadPoolExecutor(len(steps)) as pool:
        running = [Client(pool, stop, step) for step in steps]
        try:
            yield running
        finally:
            stop.set()
    for each in running:
        each.future.result()


def faults(fleet, source):
    def kill(cluster, name, meanwhile):
        cluster.boreal("kill", name)
        meanwhile()
        cluster.boreal("restart", name)

    def switch(meanwhile):
        source.boreal("failover")

    return {
        "warehouse": lambda meanwhile: kill(fleet, "warehouse", meanwhile),
        "writer": lambda meanwhile: kill(source, source.writer_name(), meanwhile),
        "switch": switch,
        "warehouse_briefly": lambda meanwhile: kill(fleet, "warehouse", lambda: None),
    }


def like(wanted, found):
    """The Data API's value in the type that the source's driver gave."""
    if found is None or wanted is None:
        return found
    if isinstance(wanted, datetime):
        moment = datetime.fromisoformat(found)
        return moment.replace(tzinfo=moment.tzinfo or UTC) if wanted.tzinfo else moment
    if isinstance(wanted, dict | list):
        return json.loads(found)
    return Decimal(found) if isinstance(wanted, Decimal) else found


def assert_equal(source, warehouse, table, columns):
    select = f"select {', '.join(['id', *columns])} from {warehouse.schema}.{table} order by id"
    wanted, found = source.query(select), warehouse.sql(select)
    assert [row[0] for row in found] == [row[0] for row in wanted], table
    for source_row, row in zip(wanted, found, strict=True):
        assert tuple(map(like, source_row, row, strict=False)) == source_row, table
    if found:
        (first,) = warehouse.sql(f"select * from {warehouse.schema}.{table} limit 1")
        assert len(first) == 1 + len(columns), f"{table} has columns that the source dropped"


def assert_all_equal(source, warehouse):
    warehouse.catch_up()
    tables = source_tables(source.query, warehouse.schema)
    states = warehouse.tables()
    wanted = {each.name: "Synced" if each.has_key else "Failed" for each in tables}
    wanted |= {"checking": "Synced", "savings": "Synced"}
    assert {name: state for name, (state, _) in states.items()} == wanted, states
    for each in tables:
        if each.has_key:
            assert_equal(source, warehouse, each.name, each.types)
        else:
            assert "primary key" in states[each.name][1]
    for table in ("checking", "savings"):
        assert_equal(source, warehouse, table, ["balance"])


@pytest.fixture
def source(request):
    cluster = request.getfixturevalue(request.param)
    if not cluster.reader_names():
        cluster.boreal("add-reader")
    yield cluster
    cluster.boreal("remove-reader", *cluster.reader_names())


@pytest.mark.parametrize(
    ("source", "seed", "chosen"),
    [
        ("postgres", 1, "writer"),
        *(
            pytest.param(engine, seed, ALL_FAULTS, marks=pytest.mark.long)
            for engine in ("postgres", "mysql")
            for seed in MORE_SEEDS
        ),
    ],
    indirect=["source"],
)
def test_both_sides_end_equal_and_every_sum_is_conserved(fleet, account, source, seed, chosen):
    engine = source.config.engine
    name = f"random-{engine}-{seed}"
    open_bank(source)
    random_sql, bank_chance = RandomSql(engine, Random(seed)), Random(-seed)
    steps = [faults(fleet, source)[each] for each in chosen.split("+")]
    Random(seed).shuffle(steps)

    with replicated(account, source, name) as warehouse:
        changes = Writes(
            source, lambda query: random_sql.transaction(source_tables(query, warehouse.schema))
        )
        transfers = Writes(source, lambda _: transfer(bank_chance))
        with closing(changes), closing(transfers):
            for step, fault in enumerate(steps):
                with clients(changes, transfers, lambda: audit(warehouse)) as running:
                    writer, bank, auditor = running
                    auditor.advance(3)
                    rewrite(source, engine, step)
                    writer.advance(TRANSACTIONS_A_STEP)
                    fault(lambda writer=writer: writer.advance(TRANSACTIONS_A_STEP))
                    writer.advance(TRANSACTIONS_A_STEP)
                    bank.advance(TRANSACTIONS_A_STEP)
                    auditor.advance(3)
                settled(source)
                # After each fault, since a later copy of a table would hide what it had lost.
                assert_all_equal(source, warehouse)
