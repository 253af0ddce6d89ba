"""Goal: a query or a restart sees exactly one commit, whatever the commits did.

Method: commit n leaves the value n in two tables and in the state, each time by other means.
Threads query meanwhile; a process that commits is killed, or runs out of room.
"""

from __future__ import annotations

import itertools
import random
import resource
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from boreal.errors import DiskFull
from tests.unit.warehouse.replica.database import Database, batch_of, column, table_of
from warehouse.model import UNCHANGED, Change, Kind, TableId
from warehouse.replica import catalog

ROWS = 50
COLUMNS = (column(1, "k", Kind.INTEGER), column(2, "n", Kind.DECIMAL), column(3, "large"))
VALUES = """
    SELECT n, count(large) FROM (SELECT n, large FROM stream.public.a
        UNION ALL SELECT n, large FROM stream.public.b) GROUP BY n"""


def rows_of(number, large="x" * 500):
    return [(str(key), str(number), large) for key in range(ROWS)]


def open_database(directory):
    return Database(directory / "stream.duckdb", checkpoint_threshold="100KB")


def commit(database, number):
    with database.target.connection() as connection:
        tables = [
            each.table for each in catalog.read_tables(connection).values() if each.is_published
        ]
    copies = [replace(table_of(name, *COLUMNS), id=TableId(f"{name}{number}")) for name in "ab"]
    step = number % 6
    for table in copies if step == 0 else ():
        database.load(table, rows_of(number))
    with database.target.begin() as transaction:
        for table in tables:
            rows = rows_of(number, UNCHANGED) if step == 2 else rows_of(number)
            rows = [(*row, None)[: len(table.columns)] for row in rows]
            if step == 3:
                transaction.truncate(table)
            transaction.apply(table, [Change(table.id, row[:1], row) for row in rows])
            if step == 4:
                transaction.alter(table, replace(table, name="b" if table.name == "a" else "a"))
            elif step == 5:
                fraction = Change(table.id, None, ("-1", "0.5", None))
                transaction.apply(table, [fraction])
                transaction.apply(table, [Change(table.id, ("-1",), None)])
                transaction.alter(table, replace(table, columns=(*COLUMNS, column(4, "added"))))
            elif step == 0:
                transaction.drop(table.id)
        for table in copies if step == 0 else ():
            transaction.publish(table)
        transaction.commit({"number": str(number)})


def commit_forever(directory, room_bytes):
    """The child process. A load is always unfinished in it."""
    database = open_database(directory)
    if room_bytes:
        resource.setrlimit(resource.RLIMIT_FSIZE, (room_bytes, room_bytes))
    unfinished = table_of("unfinished", *COLUMNS)
    with database.target.load(unfinished) as add:
        add(batch_of(unfinished, rows_of(0)))
        for number in itertools.count(int(database.target.state().get("number", -1)) + 1):
            commit(database, number)
            print(number, flush=True)


def start(directory, room_bytes=0):
    call = f"commit_forever(Path({str(directory)!r}), {room_bytes})"
    script = f"from pathlib import Path; from {__name__} import commit_forever; {call}"
    return subprocess.Popen(
        [sys.executable, "-c", script], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )


def check_recovered(directory, acknowledged):
    with open_database(directory) as database:
        number = int(database.target.state()["number"])
        assert number >= acknowledged
        assert database.sql(VALUES) == [(number, 2 * ROWS)]
        with database.target.connection() as connection:
            assert database.hidden_tables() == len(catalog.read_tables(connection))


@pytest.mark.parametrize("commits", [7, pytest.param(300, marks=pytest.mark.long)])
def test_a_query_sees_one_commit(tmp_path, commits):
    done = threading.Event()

    def query():
        last = 0
        with database.instance.cursor() as connection:
            while not done.is_set():
                [(number, count)] = connection.execute(VALUES).fetchall()
                assert (number >= last, count) == (True, 2 * ROWS)
                last = number

    with open_database(tmp_path) as database, ThreadPoolExecutor() as threads:
        commit(database, 0)
        readers = [threads.submit(query) for _ in range(2)]
        try:
            for number in range(1, commits):
                commit(database, number)
        finally:
            done.set()
        for reader in readers:
            reader.result()


@pytest.mark.parametrize("kills", [1, pytest.param(20, marks=pytest.mark.long)])
def test_rows_and_state_match_after_a_kill(tmp_path, kills):
    generator = random.Random(0)
    for _ in range(kills):
        with start(tmp_path) as child:
            acknowledged = [int(child.stdout.readline()) for _ in range(generator.randint(1, 7))]
            threading.Event().wait(generator.uniform(0, 0.1))  # some way into the next commit
            child.kill()
            acknowledged += map(int, child.stdout)
        assert child.returncode == -signal.SIGKILL
        check_recovered(tmp_path, acknowledged[-1])


def test_lack_of_room_is_reported_and_loses_nothing(tmp_path):
    with start(tmp_path, room_bytes=400_000) as child:
        printed, errors = child.communicate()
    assert f"{DiskFull.__name__}: The warehouse's disk is full" in errors.splitlines()[-1]
    check_recovered(tmp_path, int(printed.split()[-1]))
