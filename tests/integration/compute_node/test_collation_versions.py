"""Goal: no query trusts an index that another version of its collation has sorted.

Method: an index is built in code point order, and the catalogs are then told that it has an older
version of en_US. A stock server misses rows in it.
"""

import psycopg
import pytest

from boreal.engines import locales
from boreal.errors import ProcessFailed
from compute_node.config import MASTER
from compute_node.engines.postgres.server.admin_session import open_session
from tests.support.prepared_postgres import prepared_postgres
from tests.support.waiting import until

WORDS = ("apple", "Banana", "cherry", "Zebra")
Refused = psycopg.errors.ObjectNotInPrerequisiteState
SCHEMA = f"""
create table words (word text primary key, n int);
insert into words select unnest('{{{",".join(WORDS)}}}'::text[]);
create table numbers (n int primary key, word text);
create table ranges (word text) partition by range (word);
create table first_range partition of ranges for values from ('a') to ('b');
create table lists (n int, word text) partition by list (n);
create table first_list partition of lists for values in (1);
create index on first_list (word)"""


@pytest.fixture(scope="module")
def postgres():
    with prepared_postgres({"enable_seqscan": "off", "wal_level": "logical"}) as server:
        yield server


@pytest.fixture
def moved(postgres):
    """The master user's session in a database whose sort order has changed."""
    postgres.run(f"create database moved owner {MASTER}")
    with postgres.connect("moved", MASTER) as session:
        session.execute(SCHEMA)
    postgres.run(
        f"update pg_database set datcollate = '{locales.AURORA}', datcollversion = '2.17'"
        " where datname = 'moved'"
    )
    with postgres.connect("moved", MASTER) as session:
        yield session
    postgres.run("drop database moved (force)")


def test_reads_are_right_and_writes_wait_for_the_remedy(moved):
    assert moved.execute("select word from words order by 1").fetchall() == [*zip(WORDS)]
    for word in WORDS:
        assert moved.execute("select from words where word = %s", [word]).rowcount == 1
    for statement in (
        "insert into words values ('apple')",
        "update words set n = 1",
        "copy words from stdin",
        "insert into lists values (1, 'apple')",
        "select from ranges",
    ):
        with pytest.raises(Refused, match="ALTER DATABASE moved REFRESH COLLATION VERSION"):
            moved.execute(statement)
    moved.execute("insert into numbers values (1, 'apple')")

    moved.execute("reindex database")
    moved.execute("alter database moved refresh collation version")
    moved.execute("alter database template1 refresh collation version")
    assert "words_pkey" in moved.execute("explain select from words where word = ''").fetchone()[0]
    with pytest.raises(psycopg.errors.UniqueViolation):
        moved.execute("insert into words values ('apple')")


def test_an_open_session_notices_a_new_version_as_on_a_reader(postgres):
    with postgres.connect(user=MASTER) as session:
        session.execute('create table named (word text collate "en_US" unique)')
        session.execute("insert into named values ('a')", prepare=True)
        postgres.run("update pg_collation set collversion = '9' where collname = 'en_US'")
        with pytest.raises(Refused, match='ALTER COLLATION "en_US" REFRESH VERSION'):
            session.execute("insert into named values ('a')", prepare=True)
        session.execute('alter collation "en_US" refresh version')
        session.execute("insert into named values ('b')")


def test_a_subscription_stops_instead_of_missing_rows(postgres, moved):
    postgres.run(
        "create table words (word text primary key, n int)",
        "create publication words for table words",
        "select pg_create_logical_replication_slot('words', 'pgoutput')",
        "insert into words values ('apple')",
    )
    with postgres.connect("moved") as admin:
        source = f"host={postgres.socket_directory} user={admin.info.user} dbname=postgres"
        admin.execute(
            f"create subscription words connection '{source}' publication words"
            " with (create_slot = false, copy_data = false)"
        )
        until(
            lambda: (
                "logical replication apply worker" in (log := postgres._log.read_text())
                and "exited with exit code 1" in log
            ),
            "the worker's error",
        )
        admin.execute("drop subscription words")
    assert moved.execute("select from words").rowcount == len(WORDS)


async def test_a_missing_locale_is_named_with_the_remedy(postgres):
    change = "update pg_database set datcollate = '{}' where datname = 'postgres'"
    postgres.run(change.format("xx_XX.UTF-8"), database="template1")
    try:
        with pytest.raises(ProcessFailed, match=r'"xx_XX\.UTF-8".*Install the locale'):
            await open_session(host=postgres.socket_directory, port=5432, application="test")
    finally:
        postgres.run(change.format(locales.DEFAULT), database="template1")
