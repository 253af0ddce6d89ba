"""The events of a PostgreSQL source reproduce its tables, and ask for a copy only where needed.

Each case runs statements on a real server, replays the events on dictionaries, and compares.
"""

from __future__ import annotations

import random

import psycopg
import pytest

from warehouse.model import Kind

# ruff: noqa: ISC004 - a transaction may take several lines


BIG = "(select string_agg(md5(n::text), '') from generate_series(1, 300) n)"
"""Too large for a page, also when compressed."""
TABLES = f"""
    create schema excluded; create schema other;
    create type mood as enum ('sad', 'ok'); create type pair as (a int, m mood);
    create table t (id int primary key, v varchar(20), big text, at timestamp);
    insert into t select n, 'v' || n, {BIG}, '2020-01-01' from generate_series(1, 3) n;
    create table p (id int primary key, v text) partition by range (id);
    create table p1 partition of p for values from (0) to (10);
    create table p2 (v text, gone int, id int not null); alter table p2 drop gone;
    alter table p attach partition p2 for values from (10) to (20);
    insert into p values (1, 'a'), (2, {BIG}), (11, 'b');
    create table e (id int primary key, m mood[]); insert into e values (1, '{{ok}}');
    create table c (id int primary key, x pair); insert into c values (1, '(1,ok)');
    create table excluded.x (id int primary key); insert into excluded.x values (1)"""
NEW = "insert into t (id) values (9)"
P3 = "for values from (20) to (30)"

# Each case: its transactions, and the tables that are copied for it.
CASES = {
    "unchanged TOAST": (["update t set v = 'w'", "update t set id = id + 10"], ""),
    "key swap": (["update t set id = 0 where id = 1; update t set id = 1 where id = 2"], ""),
    "upsert": (["insert into t values (1), (7) on conflict (id) do update set v = ''"], ""),
    "truncate": ([f"delete from t where id = 1; truncate t, p; {NEW}"], ""),
    "savepoints": ([f"begin; savepoint s; alter table t drop v; {NEW}; rollback to s;"
                    " update t set v = null; commit"], ""),
    "prepared": ([f"begin; alter table t add n int; {NEW}; prepare transaction 'x'",
                  "insert into p values (3)", "commit prepared 'x'"], ""),
    "vacuum full": (["vacuum full", "cluster t using t_pkey", "update t set v = 'w'"], ""),
    "other DDL": (["create index on t (v)", "analyze", "alter table t alter v set default 'd'",
                   "create temp table z (id int primary key); insert into z values (1)",
                   "create materialized view m as select 1"], ""),
    "added column": ([f"{NEW}; alter table t add n int; update t set n = 1 where id = 2"], ""),
    "added default": (["alter table t add n int default 5"], "t"),
    "added default, dropped": (["alter table t add n int default 5;"
                                " alter table t alter n drop default"], "t"),
    "added default, clustered": (["alter table t add n int default 5;"
                                  " cluster t using t_pkey"], "t"),
    "added volatile default": (["alter table t add n serial"], "t"),
    "added to partitions": (["alter table p add n int default 5"], "p"),
    "column replaced": ([f"alter table t drop v; {NEW}; alter table t add v text"], ""),
    "widened": (["alter table t alter v type text", NEW], ""),
    "retyped": (["alter table t alter id type bigint"], "t"),
    "retyped in place": (["set timezone = utc; alter table t alter at type timestamptz"], "t"),
    "retyped to the same": (["alter table t alter v type varchar(20) using upper(v)"], "t"),
    "renames": (["alter table t rename v to w; alter table t rename to u;"
                 " alter table e rename to t; alter table u set schema other",
                 "alter schema other rename to third"], ""),
    "out of the filter": (["alter table t set schema excluded", "delete from excluded.t"], ""),
    "into the filter": (["alter schema excluded rename to included"], "x"),
    "out and back": (["alter table t set schema excluded; delete from excluded.t where id = 1;"
                      " alter table excluded.t set schema public"], "t"),
    "new table": (["create table n (id int primary key)"], "n"),
    "create as": (["create table n as select * from t; alter table n add primary key (id)"], "n"),
    "replaced": ([f"drop table t; create table t (id int primary key); {NEW}"], "t"),
    "key changed": (["alter table t drop constraint t_pkey, add primary key (v, id)"], "t"),
    "key away and back": (["alter table t drop constraint t_pkey; delete from t where id = 1;"
                           " alter table t add primary key (id)"], "t"),
    "identity full": (["alter table t replica identity full", "update t set id = -id",
                       "delete from t where id = -1"], ""),
    "identity index": (["alter table t alter v set not null; create unique index i on t (v, id);"
                        " alter table t replica identity using index i",
                        "update t set id = -id", "update t set v = 'w'"], ""),
    "unlogged and back": (["alter table t set unlogged", "delete from t",
                           "alter table t set logged"], "t"),
    "emptied while unlogged": (["alter table t set unlogged; truncate t;"
                                " alter table t set logged"], "t"),
    "moved rows": (["update p set id = 12 where id = 2", "delete from p2 where id = 11",
                    "insert into p2 values ('direct', 13)"], ""),
    "new partition": ([f"create table p3 partition of p {P3}; insert into p values (21)"], ""),
    "attached when new": ([f"create table p3 (like p); alter table p attach partition p3 {P3}",
                           "insert into p values (21)"], ""),
    "subpartitions": ([f"create table p3 partition of p {P3} partition by hash (id)",
                       "create table p4 partition of p3 for values with (modulus 1, remainder 0)",
                       "insert into p values (21)"], ""),
    "attached with rows": (["create table p3 (like p); insert into p3 values (21);"
                            f" alter table p attach partition p3 {P3}"], "p"),
    "attached once logged": (["create unlogged table p3 (like p); insert into p3 values (21);"
                              " alter table p3 set logged;"
                              f" alter table p attach partition p3 {P3}"],
                             "p"),
    "detached": (["alter table p detach partition p1"], "p p1"),
    "detached concurrently": (["alter table p detach partition p1 concurrently"], "p p1"),
    "detached and attached": (["alter table p detach partition p1; delete from p1;"
                               " alter table p attach partition p1 default"], "p"),
    "partition dropped": (["drop table p2"], "p"),
    "partition truncated": (["truncate p1"], "p"),
    "inheritance": (["create table n (primary key (id)) inherits (t); insert into n values (1)",
                     "update t set v = 'w'"], "n"),
    "enum value added": (["alter type mood add value 'new'", "update e set m = '{new}'"], ""),
    "enum value renamed": (["alter type mood rename value 'ok' to 'fine'"], "c e"),
    "field added": (["alter type pair add attribute b int"], "c"),
    "field renamed": (["alter type pair rename attribute a to b"], ""),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES)
async def test_case(database, case):
    """Every other case runs while the source is disconnected, and must be recognized later."""
    transactions, copied = CASES[case]
    model = await database.start(TABLES)
    if list(CASES).index(case) % 2:
        await model.disconnect()
    database.run(*transactions)
    await model.check()
    assert sorted(model.copies.elements()) == copied.split()
    assert not model.problems()
    assert {table.id for table in model.tables.values()} == _tables(database)


def _tables(database):
    query = """select c.oid::text from pg_class c join pg_namespace n on n.oid = relnamespace
        where relkind in ('r', 'p') and not relispartition and c.oid >= 16384
        and relpersistence <> 't' and nspname <> 'excluded'"""
    return {oid for (oid,) in database.run(query)}


async def test_a_partitioned_table_gets_its_key_as_pg_restore_adds_it(database):
    model = await database.start(
        "create table p (id int not null) partition by list (id)",
        "create table p1 partition of p (primary key (id)) default",
    )
    for statement in (
        "alter table only p add primary key (id)",
        "insert into p values (1)",
        "alter index p_pkey attach partition p1_pkey",
        "insert into p values (2)",
    ):
        database.run(statement)
        await model.check()
    assert model.rows("p") == {("1",), ("2",)}


async def test_a_table_can_be_copied_after_its_type_was_renamed(database):
    model = await database.start(TABLES)
    database.run("alter type mood rename to feeling")
    await model.follow()
    await model.copy(model.named("e").id)


@pytest.mark.parametrize("restart", [False, True])
async def test_an_open_transaction_printed_a_label_that_was_renamed(database, restart):
    model = await database.start(TABLES)
    with database.connect() as slow, slow.transaction():
        slow.execute("insert into e values (2, '{ok}')")
        database.run("alter type mood rename value 'ok' to 'fine'; delete from e", NEW)
        await model.check()
        if restart:
            await model.disconnect()
            await model.check()
    await model.check()
    assert ("2", "{fine}") in model.rows("e")


async def test_ddl_beside_an_open_transaction_needs_no_copy(database):
    model = await database.start(TABLES, "alter table e set schema other")
    with database.connect() as slow, slow.transaction():
        slow.execute("insert into other.e values (2, '{ok}'); insert into p values (3)")
        database.run(
            "alter type mood add value 'new'",
            "alter schema other rename to third",
            f"create table p3 (like p); alter table p attach partition p3 {P3}",
        )
        await model.check()
        slow.execute("insert into p values (23)")
    await model.check()
    assert not model.copies


async def test_a_table_that_is_a_column_type_changes_its_users(database):
    model = await database.start(
        TABLES, "create table n (id int primary key, r p); insert into n values (1, '(1,a)')"
    )
    database.run("alter table p add n int")
    await model.check()
    assert list(model.copies) == ["n"]


async def test_problems_name_a_remedy_and_no_write_fails(database):
    model = await database.start(TABLES)
    database.run("""
        create table keyless (id int);
        create table deferred (id int primary key deferrable);
        create unlogged table volatile (id int primary key);
        create table named (id int primary key, r regclass[]);
        create table coded (id int primary key, code int not null unique);
        alter table coded replica identity using index coded_code_key;
        alter table t drop constraint t_pkey; alter table p2 replica identity nothing;
        update t set v = 'w'; update p set v = 'w'; delete from p; delete from t""")
    await model.check()
    remedies = {
        "keyless": "ADD PRIMARY KEY",
        "t": "ADD PRIMARY KEY",
        "deferred": "deferrable",
        "volatile": "SET LOGGED",
        "named": "to text",
        "coded": "DEFAULT",
        "p": '"p2"',
    }
    problems = model.problems()
    assert problems.keys() == remedies.keys()
    assert all(remedy in problems[name] for name, remedy in remedies.items())
    database.run("alter table p2 replica identity default", "insert into p values (11)")
    await model.check()
    assert model.rows("p") == {("11", None)}


TYPES = {
    "bool": ("true", Kind.BOOLEAN),
    "float8": ("0.1::float8 + 0.2", Kind.DOUBLE),
    "numeric(3,-2)": ("12345", Kind.DECIMAL, 5, 0),
    "numeric(2,4)": ("0.001", Kind.DECIMAL, 4, 4),
    "numeric": ("'NaN'", Kind.DECIMAL),
    "price": ("1.5", Kind.DECIMAL, 10, 2),
    "price[]": ("'{1.5,NULL}'", Kind.DECIMAL, 10, 2, True),
    "money": ("'-1234.56'", Kind.DECIMAL),
    "bytea": (r"'\x00ff'", Kind.BINARY),
    "timestamptz": ("'2020-02-03 04:05:06.7+02'", Kind.TIMESTAMPTZ),
    "timetz": ("'04:05+02'", Kind.TEXT),
    "date": ("'0044-03-15 BC'", Kind.DATE),
    "interval": ("'1 year -2 days 3 s'", Kind.INTERVAL),
    "jsonb": ("""'{"a": ["\\n"]}'""", Kind.JSON),
    "tstzrange": ("'[2020-01-01,)'", Kind.TEXT),
    "text[]": ("""array[['a,"', null], ['', 'NULL']]""", Kind.TEXT, None, None, True),
    "box[]": ("array[box '(0,0),(1,1)']", Kind.TEXT),
    "int2vector": ("'1 2'", Kind.TEXT),
    "char(4)": ("'a'", Kind.TEXT),
    "int generated always as (id * 2) stored": ("default", Kind.INTEGER),
}


async def test_types_keep_their_text_whatever_the_database_sets(database):
    columns = ", ".join(f"c{n} {name}" for n, name in enumerate(TYPES))
    values = ", ".join(value for value, *_ in TYPES.values())
    settings = (
        *("datestyle = german", "timezone = japan", "intervalstyle = iso_8601"),
        *("bytea_output = escape", "extra_float_digits = -3", "client_encoding = latin1"),
    )
    model = await database.start(
        f"create domain price as numeric(10, 2); create table t (id int primary key, {columns})",
        f"insert into t values (1, {values})",
        *(f"alter database {database.name} set {setting}" for setting in settings),
    )
    database.run(f"insert into t values (2, {values})", "insert into t values (3)")
    await model.check()
    for column, (_, *expected) in zip(model.named("t").columns[1:], TYPES.values(), strict=True):
        found = [column.kind, column.precision, column.scale, column.is_array]
        assert found == expected + [None, None, None, False][len(expected) :], column


async def test_odd_names_and_texts_and_large_values(database):
    table = '"a.""b"."Ü\'%;"'
    texts = ["\ufeffmark", "", "\\.", "NULL", '"', "\r", "a\r\n\nb", "\\N", ",", " ", "\x01😀"]
    database.run(f'create schema "a.""b"; create table {table} ("k,""" text primary key, "K" text)')

    def insert(suffix):
        statement = f"copy {table} from stdin"
        with database.connect() as session, session.cursor().copy(statement) as copy:
            for text in texts:
                copy.write_row((text + suffix, text))
            copy.write_row((f"large{suffix}", '"\n' * 5_000_000))

    insert("")
    model = await database.start("select")
    insert("2")
    await model.check()
    assert not model.copies


async def test_a_row_too_large_for_the_stream_is_copied(database):
    model = await database.start("create table t (id int primary key, v text)")
    database.run("insert into t values (1, repeat('x', 33 << 20))")
    await model.check()
    assert list(model.copies) == ["t"]


async def test_a_toasted_key(database):
    model = await database.start(
        "create table t (k text primary key, v int); alter table t alter k set storage external"
    )
    key = f"left({BIG}, 2500)"
    database.run(f"insert into t values ({key}, 1), ('2' || {key}, 1)", "update t set v = 2")
    await model.check()
    database.run("update t set k = k || '.'", "delete from t where k like '2%'")
    await model.check()
    assert len(model.rows("t")) == 1
    assert not model.copies


@pytest.mark.parametrize(
    "database",
    [f"template template0 locale 'C' encoding {name}" for name in ("win1252", "sql_ascii")],
    indirect=True,
)
async def test_other_encodings_and_a_value_without_a_unicode_form(database):
    model = await database.start(
        "create table é (ü text primary key); insert into é values ('€')",
        "create table bad (k text primary key)",
    )
    database.run(
        r"insert into é values ('ß'); insert into bad values (E'\x81')",
        r"do $$ begin execute format('create table %I (k int primary key)', E'n\x81'); end $$",
    )
    await model.check()
    assert model.rows("é") == {("€",), ("ß",)}
    assert model.problems().keys() == {"bad", "n?"}


async def test_a_large_transaction_comes_in_bounded_lists(database):
    model = await database.start("create table t (id int primary key, v text)")
    await model.disconnect()
    database.run("insert into t select n, repeat('x', 200) from generate_series(1, 30000) n")
    events, sizes = model.source.events(model.position, [model.named("t")]), []
    while sum(sizes) < 30000:
        sizes.append(len(await anext(events)))
    await events.aclose()
    assert max(sizes) < 8000


RANDOM = [
    *["insert into {t} (id, v) values ({n}, 'v{m}')", "update {t} set v = {n} where id < {m}"] * 4,
    *["update {t} set id = {n} where id = {m}", "delete from {t} where id = {n}"] * 2,
    *["insert into e values ({n}, array[enum_last(null::mood)])"] * 2,
    f"update t set big = {BIG} || '{{n}}' where id = {{m}}",
    *("alter table {t} add c{k} int", "alter table {t} add c{k} int default {n}"),
    *("alter table {t} drop c{k}", "alter table {t} rename c{k} to c{j}"),
    *("update {t} set c{k} = {n}", "alter table {t} alter c{k} type int using c{k} + 1"),
    *("truncate {t}", "cluster {t} using {t}_pkey", "alter table {t} replica identity full"),
    *("alter table {t} replica identity nothing", "alter table {t} replica identity default"),
    *("alter table {t} drop constraint {t}_pkey", "alter table {t} add primary key (id)"),
    *("alter table p detach partition p1", "alter table p attach partition p1 default"),
    *("create table p3 partition of p " + P3, "drop table p3"),
    *("alter table {t} set schema excluded", "alter table excluded.{t} set schema public"),
    *("alter type mood rename value 'ok' to 'ko'", "alter type mood rename value 'ko' to 'ok'"),
]  # fmt: skip


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 20))]
)
async def test_random_statements_in_overlapping_transactions(database, seed):
    model, dice = await database.start(TABLES), random.Random(seed)
    with database.connect() as one, database.connect() as other:
        for session in (one, other):
            session.execute("set lock_timeout = 1")  # by itself, or a rollback would undo it
            session.execute("begin")
        for _ in range(400):
            session = dice.choice((one, other))
            numbers = {"n": dice.randrange(30), "m": dice.randrange(30)}
            columns = {"k": dice.randrange(3), "j": dice.randrange(3)}
            table = dice.choice(("t", "t", "p", "p", "p1"))
            statement = dice.choice(RANDOM).format(t=table, **numbers, **columns)
            try:
                session.execute(f"savepoint s; {statement}")
            except psycopg.Error:
                session.execute("rollback to s")
            if dice.random() < 0.3:
                session.execute("commit; begin" if dice.random() < 0.9 else "rollback; begin")
            if dice.random() < 0.05:
                session.execute("commit; begin")
                if dice.random() < 0.3:
                    await model.disconnect()
                await _check_beside_locks(model, other if session is one else one)
    await model.check()
    assert {table.id for table in model.tables.values()} == _tables(database)


async def _check_beside_locks(model, session):
    """The session's transaction stays open, unless it has locked a table for itself."""
    query = "select from pg_locks where pid = pg_backend_pid() and mode = 'AccessExclusiveLock'"
    if session.execute(query).rowcount:
        session.execute("commit; begin")
    await model.check()
