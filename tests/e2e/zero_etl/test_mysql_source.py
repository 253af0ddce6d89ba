"""The MySQL source gives every value exactly, and is right or plainly fails after any statement.

Its events are replayed on dictionaries, which are compared with new copies of a real cluster's
tables. A copy shares no decoding with the binlog, except that of character sets.
"""

from __future__ import annotations

import asyncio
import random
import struct
from contextlib import closing

import pymysql
import pytest

from boreal.errors import NotNow
from compute_node.engines.mysql.server.session import Session
from tests.e2e.mysql.cluster import rows
from tests.e2e.zero_etl.mysql_model import Model, modelled
from tests.e2e.zero_etl.mysql_values import TYPES
from tests.e2e.zero_etl.replicated import kill_writer
from tests.support.waiting import until, until_async
from warehouse.errors import PositionLost
from warehouse.sources.mysql.binlog import PREPARED_BYTES
from warehouse.sources.mysql.charsets import CODECS
from warehouse.sources.mysql.positions import binlog_of

TWO_TABLES = (
    "create table a (id int primary key, v int)",
    "create table b (id int primary key, v int)",
    "insert into a values (1, 1), (2, 2)",
    "insert into b values (3, 3)",
)


@pytest.fixture(scope="module")
def cluster(mysql_cluster):
    return mysql_cluster


@pytest.fixture
async def model(cluster):
    async with modelled(cluster, "app") as empty:
        yield empty


@pytest.fixture
async def two(model):
    """With the tables `a` and `b`."""
    model.run(*TWO_TABLES)
    await model.check()
    return model


def numbers(count):
    """A table `numbers` with the column `n`, from 0."""
    return (
        f"json_table(concat('[0', repeat(',0', {count - 1}), ']'), '$[*]'"
        " columns (place for ordinality)) as places, lateral (select place - 1 as n) as numbers"
    )


async def test_every_type_has_one_text_in_the_binlog_and_in_a_copy(model):
    columns = ", ".join(f"c{n} {name} null" for n, name in enumerate(TYPES))
    model.run(f"create table t (id int primary key, {columns})")
    await model.check()
    cases = [(n, *case) for n, (_, all_) in enumerate(TYPES.values()) for case in all_.items()]
    inserts = [f"insert t (id, c{n}) values ({i}, {sql})" for i, (n, sql, _) in enumerate(cases)]
    model.run("set sql_mode = '', time_zone = '+02:00'", "begin", *inserts, "commit")
    model.run("update t set id = id + 1000")
    assert await model.check() == set()
    found = model.rows[model.id("t")]
    for i, (n, sql, text) in enumerate(cases):
        assert text in {found[str(i + 1000),][n + 1], None}, (list(TYPES)[n], sql)
    kinds = [column.kind for column in model.known[model.id("t")].columns[1:]]
    assert kinds == [kind for kind, _ in TYPES.values()]


async def test_random_numbers_and_times_have_one_text(model):
    model.run(
        "create table t (id int primary key, f float, d double, j json, t time(3), n dec(30,11))"
    )
    await model.check()
    pick, values = random.Random(43), []
    for n in range(2000):
        (wide,) = struct.unpack("<d", pick.randbytes(7) + bytes([pick.randrange(127)]))
        near = round(pick.uniform(-10, 10), pick.randrange(18)) * 10.0 ** pick.randrange(-20, 20)
        seconds = pick.uniform(-3e6, 3e6) / 10 ** pick.randrange(8)
        values.append(
            f"({n}, {near:.17e}, {wide:.17e}, json_array({wide:.17e}, {near:.17e}),"
            f" sec_to_time({seconds:.3f}), {near / 100:.11f})"
        )
    model.run(f"insert t values {', '.join(values)}")
    assert await model.check() == set()


async def test_multibyte_character_sets_are_decoded_as_mysql_does(model):
    for charset, codec in CODECS.items():
        if not charset.startswith(("utf", "ucs")):
            converted = f"convert(convert(char(n using ucs2) using {charset}) using binary)"
            pairs = model.run(
                f"select {converted}, convert(convert({converted} using {charset}) using utf8mb4)"
                f" from {numbers(0x10000)} where n not between 0xd800 and 0xdfff"
                f" and {converted} <> '?'"
            )
            assert len(pairs) > 7000
            assert [(raw, text) for raw, text in pairs if raw.decode(codec) != text] == []


async def test_keys_and_columns_of_every_sort(model):
    model.run(
        "create table folded (k varchar(9) collate utf8mb4_0900_ai_ci primary key, v int)",
        "create table prefix (v int, t text, b binary(3), f float, primary key (f, t(2), b desc))",
        """create table computed (id int primary key, j json, hidden int default 7 invisible,
        twice int as (id * 2) virtual, kept text as (j ->> '$[0]') stored,
        key ((id + 1)), key ((cast(j as unsigned array))), last int)""",
        "create table `a.``b%s 'é` (`x``%s é` int primary key) partition by key () partitions 2",
    )
    await model.check()
    model.run(
        "insert folded values ('a', 1), ('b', 1)",
        "update folded set k = 'Á' where k = 'A'",
        "replace folded values ('B', 2)",
        "insert prefix values (1, 'abc', 'x', 0.1), (2, 'de', '', 1e10)",
        "update prefix set t = 'abd' where v = 1",
        "delete from prefix where v = 2",
        "insert computed (id, j) values (1, '[5]'), (2, '[6]')",
        "update computed set id = 3, j = json_set(j, '$[0]', 8) where id = 1",
        "update computed set last = 1",
        "insert `a.``b%s 'é` values (1), (2)",
        "update `a.``b%s 'é` set `x``%s é` = `x``%s é` + 11",
    )
    assert await model.check() == set()
    assert not model.failed
    assert model.table("folded") == [("B", "2"), ("Á", "1")]
    assert model.table("computed")[1] == ("3", "[8]", "7", "6", "8", "1")


async def test_a_table_that_cannot_be_replicated_fails_alone_until_it_is_corrected(two):
    two.run(
        "create table keyless (id int not null, unique (id))",
        "create table big5 (id int primary key, t text charset big5)",
        "create table bytes (id int primary key, t text charset ucs2)",
        "update b set v = 1",
        "alter table b add constraint parent foreign key (v) references a (id) on delete set null",
    )
    await two.check()
    two.run(
        "insert keyless values (1)",
        "insert big5 values (1, 'a')",
        "insert bytes values (1, x'd800')",
        "delete from a where id = 1",
    )
    assert await two.check() == set()
    for name, reason in {
        "keyless": "no primary key",
        "big5": "character set big5",
        "bytes": "column t has bytes",
        "b": "foreign key parent",
    }.items():
        assert reason in two.failed[two.id(name)]
    two.run(
        "alter table keyless add primary key (id)",
        "alter table big5 convert to charset utf8mb4",
        "update bytes set t = x'd801'",
        "update bytes set t = 'fine'",
        "alter table b drop foreign key parent",
    )
    assert await two.check() == {"keyless", "big5", "bytes", "b"}
    assert two.table("b") == [("3", None)]


PARTITIONS = "(partition p values less than (2), partition q values less than maxvalue)"
DDL = [
    (["alter table a add w int default 5", "insert a values (5, 5, 5)"], "a"),
    (["alter table a rename column w to x, modify v varchar(9)", "update a set x = 1"], "a"),
    (["alter table a drop x, modify v int", "alter table a drop primary key, add key (v)"], ""),
    (["alter table a drop key v, add primary key (v)"], "a"),
    (["drop index `PRIMARY` on a", "insert a values (9, 9)"], ""),
    (["alter table a add primary key (id)"], "a"),
    (["rename table a to c, b to a, c to b", "insert a values (7, 7)"], "a b"),
    (
        [
            "create index i on a (v)",
            "alter table a add unique (v), drop index i, alter v set default 1, comment 'drop'",
            "alter table a add constraint f foreign key (v) references a (id) on delete restrict",
            "alter table a drop foreign key f",
            "create table if not exists a (id int)",
            "create view w as select * from a",
            "create trigger g before insert on a for each row set new.v = new.id",
            "create user visitor",
            "grant select on a to visitor",
            "drop user visitor",
            "analyze table a",
            "optimize table a",
            "truncate a",
            "insert a values (1, 0)",
            "drop trigger g",
            "create temporary table b (id int)",
            "truncate b",
            "alter table b add v int",
            "drop table b",
        ],
        "",
    ),
    ([f"create table p (id int primary key, v int) partition by range (id) {PARTITIONS}"], "p"),
    (["insert p values (0, 0), (8, 8)", "alter table p truncate partition p"], "p"),
    (["create table e (id int primary key, v int)", "insert e values (1, 1)"], "e"),
    (["alter table p exchange partition p with table e"], "p e"),
    (["alter table p drop partition q"], "p"),
    (["create table c (primary key (id)) select * from b", "drop table e, p"], "c"),
    (["create database other", "alter table c rename to other.c", "truncate other.c"], ""),
    (["create database app2", "rename table other.c to app2.d", "drop database other"], "d"),
    (["drop database app2"], ""),
    (["set sql_mode = ansi_quotes", '/* x */ ALTER /*!80000 TABLE */ "app" . "b" add z int'], "b"),
    (["set names latin1", "create table `é` (id int primary key)"], "Ã©"),
]  # fmt: skip


async def test_ddl_copies_only_the_tables_that_it_may_have_changed(two):
    for statements, copied in DDL:
        two.run(*statements)
        await two.catch_up()
        assert set(two.copies) == set(copied.split()), statements
        two.copies.clear()
    await two.check()


async def test_a_stream_far_behind_all_that_ddl_copies_each_table_once(two):
    await two.disconnect()
    for statements, _ in DDL:
        two.run(*statements)
    await two.catch_up()
    assert two.copies == {"a": 1, "b": 1, "Ã©": 1}
    await two.check()


async def test_a_changed_filter_adds_and_drops_tables(two):
    for name in "ab":
        await two.disconnect()
        two.filter(lambda *table, name=name: table == ("app", name))
        two.run("update a set v = v + 1", "update b set v = v + 1")
        await two.check()
        assert list(two.rows) == [two.id(name)]


async def test_what_is_rolled_back_never_arrives(two):
    undone = ("savepoint s", "delete from a", "rollback to s", "insert a values (5, 5)")
    two.run("begin", "update a set v = 0", *undone, "commit", "begin", "delete from b", "rollback")
    assert await two.check() == set()
    for end in (("rollback to s", "commit"), ("rollback",)):
        temporary = "create temporary table scratch (id int)"
        two.run("begin", "update a set v = v + 1", "savepoint s", "delete from a", temporary, *end)
        assert await two.check() <= {"a"}


def prepared(xid, *statements):
    return (f"xa start '{xid}'", *statements, f"xa end '{xid}'", f"xa prepare '{xid}'")


async def test_an_xa_transaction_counts_where_it_commits(two):
    two.run(*prepared("x", "insert a values (5, 5)"))
    two.run(*prepared("y", "delete from b"))
    two.run("xa start 'z'", "insert a values (6, 6)", "xa end 'z'", "xa commit 'z' one phase")
    await two.check()
    await two.disconnect()
    two.run("xa commit 'x'", "xa rollback 'y'")
    assert await two.check() == set()
    two.run(*prepared("x", "delete from b"))
    two.run("flush binary logs")
    await two.check()
    await two.disconnect()
    two.run("xa commit 'x'")
    assert await two.check() == {"a", "b"}


async def test_a_session_cannot_change_what_the_binlog_has(cluster):
    for setting in (
        "binlog_row_image = minimal",
        "binlog_row_value_options = partial_json",
        "binlog_transaction_compression = on",
    ):
        with pytest.raises(pymysql.OperationalError, match="Access denied"):
            cluster.run(f"set {setting}")


async def test_copies_beside_writers_converge(two):
    def write():
        pick = random.Random(43)
        with two.cluster.connect(database="app") as session:
            for n in range(300):
                one, other = pick.sample(range(20), 2)
                rows(session, f"update ignore a set id = {one} where id = {other}")
                rows(session, f"replace a values ({other}, {n})")
                if n % 50 == 0:
                    rows(session, f"alter table a modify v {pick.choice(['int', 'text'])}")

    writing = asyncio.create_task(asyncio.to_thread(write))
    while not writing.done():
        two.rows.pop(two.id("a"))
        await two.catch_up()
    await writing
    assert await two.check() == {"a"}


@pytest.mark.long
async def test_a_copy_makes_way_for_ddl(two):
    async with two.source.snapshot(two.id("a")) as snapshot:
        await asyncio.to_thread(two.run, "update a set v = 0", "alter table a add w int")
        with pytest.raises(NotNow, match=r"needs app\.a first"):
            await anext(snapshot.rows())


async def test_a_copy_has_the_rows_of_its_start(two):
    async with two.source.snapshot(two.id("a")) as snapshot:
        two.run("delete from a")
        assert sum([batch.num_rows async for batch in snapshot.rows()]) == 2


async def test_an_idle_stream_reports_progress_and_writes_nothing(two):
    before = two.run("show binary log status")
    two.source.confirm(two.position.offset)
    for _ in range(2):
        assert {event.offset for event in await anext(two._events)} == {two.position.offset}
    assert two.run("show binary log status") == before


@pytest.mark.long
async def test_large_values_and_transactions(model):
    model.run("create table t (id int primary key, b longblob)")
    await model.check()
    sizes = (2**24 - 8, 2**24 - 7, 2**24 - 6, 2**25)
    model.run(*(f"insert t values ({n}, repeat('x', {size}))" for n, size in enumerate(sizes)))
    model.run(f"insert t select n + 9, random_bytes(99) from {numbers(50_000)}")
    assert await model.check() == set()


async def test_a_prepared_transaction_too_large_to_hold_has_its_table_copied(model):
    model.run("create table t (id int primary key, b longblob)")
    await model.check()
    model.run(
        *prepared("x", f"replace t values (0, repeat('y', {PREPARED_BYTES}))"), "xa commit 'x'"
    )
    assert await model.check() == {"t"}


async def test_values_that_ddl_generates_are_the_writers(model):
    """The rows are numbered in the order of their inserts, and logged in that of their commits."""
    model.run("create table people (name char(3))")
    await model.check()
    with model.cluster.connect() as slow, slow.cursor() as cursor:
        cursor.execute("begin")
        cursor.execute(f"insert {model.schema}.people values ('ann')")
        model.run("insert people values ('bob')")
        cursor.execute("commit")
    model.run(
        "alter table people add id int auto_increment primary key",
        "delete from people where name = 'ann'",
    )
    await model.check()
    assert model.table("people") == [("bob", "2")]
    model.run("alter table people add seen datetime(6) default now(6)")
    assert await model.check() == {"people"}


async def test_the_clusters_settings_change_nothing(model):
    with model.cluster.with_settings(
        sql_mode="ANSI,PAD_CHAR_TO_FULL_LENGTH,NO_BACKSLASH_ESCAPES",
        time_zone="+05:00",
        transaction_isolation="SERIALIZABLE",
        autocommit="0",
        binlog_rows_query_log_events="1",
        sql_generate_invisible_primary_key="1",
    ):
        model.run("create table keyless (c char(3), t timestamp)")
        await model.check()
        insert = "insert keyless values ('a', '2020-01-01')"
        model.run(insert, insert, "delete from keyless limit 1", "commit")
        assert await model.check() == set()
        assert model.table("keyless") == [("2", "a", "2019-12-31 19:00:00+00")]


async def test_the_agent_leaves_no_transaction_open_if_autocommit_is_off(cluster):
    """It would not see new holds on binlogs, or would keep their rows locked."""
    socket = cluster.directory / await asyncio.to_thread(cluster.writer_name) / "run" / "mysql"
    with cluster.with_settings(autocommit="0"), closing(Session(socket)) as session:
        assert await session.execute("select @@autocommit") == [(1,)]


async def test_minimal_metadata_is_refused(two):
    with two.cluster.with_settings(binlog_row_metadata="MINIMAL"):
        two.run("delete from a")
        with pytest.raises(PositionLost, match="binlog_row_metadata"):
            await two.catch_up()
        with pytest.raises(NotNow, match="binlog_row_metadata"):
            await two.create()


async def test_a_stream_continues_after_the_writer_is_killed(two):
    await two.disconnect()
    two.run("update a set v = 7")
    await asyncio.to_thread(kill_writer, two.cluster)
    two.cluster.query("update app.b set v = 8")
    assert await two.check() == set()
    assert (two.table("a"), two.table("b")) == ([("1", "7"), ("2", "7")], [("3", "8")])


def binlogs(cluster):
    return [name for name, *_ in cluster.query("show binary logs")]


@pytest.mark.long
async def test_binlogs_are_held_through_a_failover_but_not_in_a_clone(two):
    cluster = two.cluster
    two.run("flush binary logs")
    await two.catch_up()
    two.source.confirm(two.position.offset)
    await anext(two._events)
    await two.disconnect()
    held, stopped_at = binlog_of(two.position.offset, "mysql-bin-changelog"), two.position
    two.run("update a set v = 7", "flush binary logs")
    cluster.boreal("add-reader")
    await asyncio.to_thread(kill_writer, cluster)
    cluster.query("update app.b set v = 8")
    await asyncio.to_thread(cluster.await_replay)
    with cluster.another("clone", "binlog-clone", f"--from={cluster.config.name}") as clone:
        until(lambda: len(binlogs(clone)) == 1, "the clone to purge its binlogs")
        with pytest.raises(PositionLost, match="another volume"):
            await anext(Model(clone, "app").source.events(stopped_at, []))
    until(lambda: binlogs(cluster)[0] == held, "the binlogs before the hold to be purged")
    assert await two.check() == set()
    cluster.boreal("verify")
    await two.disconnect()
    await two.source.drop()
    await until_async(lambda: held not in binlogs(cluster), "the hold to end")
    with pytest.raises(PositionLost, match="purged"):
        await anext(two.source.events(stopped_at, []))
