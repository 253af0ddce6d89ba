"""Goal: an import's snapshot has every commit before its position, notices a swap of tables, and
is copied exactly.

Method: snapshots of a stock source, beside its other sessions.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from boreal.errors import Failed, NotNow
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.session import SqlFailed
from boreal.operations.reporter import Silent
from data_import.mysql import rows
from data_import.mysql.address import parse
from data_import.mysql.schema import Schema
from data_import.mysql.snapshot import Snapshot
from data_import.mysql.target import target_session
from tests.integration.compute_node.mysql_replication.servers import TEMPORARY_DDL, as_admin
from tests.integration.compute_node.mysql_replication.test_import_definitions import target_of
from tests.support.waiting import until


@pytest.fixture
def address(source):
    return parse(f"mysql://boreal_replication:secret@127.0.0.1:{source.port}?ssl-mode=REQUIRED")


def test_it_holds_no_lock_and_notices_a_swap_of_tables(source, address):
    source.run("create table d.u like d.t")
    with address.connect() as session:
        snapshot = Snapshot(address, session)
        source.run("set lock_wait_timeout = 5", "insert into d.t values (1)")
        source.run(*TEMPORARY_DDL)
        snapshot.check_definitions()
        source.run("rename table d.t to d.spare, d.u to d.t, d.spare to d.u")
        with pytest.raises(NotNow, match="altered or renamed"):
            snapshot.check_definitions()


def test_it_notices_each_change_of_a_table(source, address):
    source.run("create table d.u like d.t", "create table d.p like d.t")
    source.run("alter table d.p partition by hash (n)")
    for script in (
        "alter table t add m int",
        "alter table t alter m set default 1",
        "alter table t rename column m to k",
        "alter table t add key (k)",
        "alter table p exchange partition p0 with table u",
        "alter table t add foreign key (k) references u (n) on delete cascade",
        "alter table p rename spare; alter table t rename p; alter table spare rename t",
    ):
        with address.connect() as session:
            snapshot = Snapshot(address, session)
            source.run("use d", *script.split(";"))
            with pytest.raises(NotNow, match="altered or renamed"):
                snapshot.check_definitions()


def test_it_waits_for_a_prepared_transaction(source, address):
    unlocks = "show global status like 'Com_unlock_tables'"
    source.run("xa start 'x'", "insert into d.t values (1)", "xa end 'x'", "xa prepare 'x'")
    before = source.run(unlocks)
    with address.connect() as session, ThreadPoolExecutor(1) as pool:
        beginning = pool.submit(Snapshot, address, session)
        try:
            until(lambda: source.run(unlocks) != before, "the first attempt")
        finally:
            source.run("xa commit 'x'")
        beginning.result()
        assert session.rows("select * from d.t") == [(1,)]


NUMBERS = "with recursive n (i) as (select 1 union all select i + 1 from n where i < 900)"
INDEXED = (
    """create table a_child (id int auto_increment primary key, parent int, code int, boss int,
        `o,\n``d` varchar(40) charset latin1, hidden int invisible, f float default 1.2345678,
        e enum('👍', '👎') default '👎', day date default '2021-02-31',
        key z (`o,\n``d`(5) desc, code) comment 'it''s,\n', unique (id, code),
        key y (hidden) invisible, key using btree (day),
        constraint zz foreign key (parent) references b_parent (id) on delete restrict,
        foreign key (code) references b_parent (code) on update cascade on delete set null,
        foreign key (boss) references a_child (id) on delete no action)
        auto_increment = 5000 row_format = compact stats_persistent = 0 comment 'x'""",
    """create table b_parent (id int key, code int, n int, m int, key (m), key (code), key (n))""",
    "create table counter (id int key, n int auto_increment, m int, key (n), key (m))",
    """create table places (id int key, n int, p point not null srid 0, key (n), spatial key (p),
        key later (n, id))""",
    """create table words (FTS_DOC_ID bigint unsigned key, n int, s text, key (n),
        fulltext (s))""",
    "create table computed (id int key, n int as (id + 1), key (n), key ((id * 2)))",
    "create table no_key (n int, j json, m int, key (m))",
    *(
        f"insert {into} {NUMBERS} select {values} from n"
        for into, values in (
            ("a_child (id, parent, code, boss, hidden)", "i, i, i, 1, i"),
            ("b_parent", "i, i, i, i"),
            ("counter", "i, i, i"),
            ("places", "i, i, point(i, i)"),
            ("words", "i, i, md5(i)"),
            ("computed (id)", "i"),
            ("no_key", "-i, json_array(i), i"),
        )
    ),
)


@pytest.fixture
def copy(server, address, monkeypatch):
    """Copies `d` as if it were large. `meanwhile` runs in the new cluster before the rows."""
    monkeypatch.setattr("data_import.mysql.snapshot._DEFERRING_BYTES", 0)
    monkeypatch.setattr(rows, "_BATCH_BYTES", 2000)
    job = SimpleNamespace(target=target_of(server), reporter=Silent())

    def run(meanwhile="do 0"):
        as_admin(server, "drop database d")
        Schema(address=address).copy_all_but_triggers(job, ["d"])
        as_admin(server, meanwhile)
        with address.connect() as theirs, target_session(job.target) as ours:
            created = definitions(ours)
            copied = Snapshot(address, theirs).copy_rows(job, ours)
            assert definitions(ours) == created
            return copied

    return run


def definitions(session):
    return {name: inventory.definition(session, name) for name in inventory.table_names(session)}


def test_indexes_are_added_afterwards_as_the_source_has_them(server, source, address, copy):
    settings = "foreign_key_checks = 0, restrict_fk_on_non_standard_key = 0"
    source.run(f"set {settings}, sql_mode = 'ALLOW_INVALID_DATES'", *INDEXED, database="d")
    with address.connect() as theirs, target_session(target_of(server)) as ours:
        alters = "/* Boreal */ show global status like 'Com_alter_table'"
        before = int(ours.rows(alters)[0][1])
        assert copy() == 7 * 900
        assert int(ours.rows(alters)[0][1]) - before == 2 * 5  # not `words` or `computed`
        assert definitions(ours) == definitions(theirs)
        for query in (
            "select n, j from d.no_key",
            "select count(*) from d.a_child force index (boss) where boss = 1",
            "select n from d.words where match (s) against (md5(7))",
        ):
            assert ours.rows(query) == theirs.rows(query) != []


def test_a_row_of_any_length_arrives(source, copy):
    """The lengths lie around those at which the protocol needs another byte, or packet."""
    overhead = len("(0,'')")
    lengths = (250, 251, 2**16 - 1, 2**16, 2**24 - 5, 2**24)
    source.run(
        "create table d.b (n int key, v longblob)",
        *(f"insert d.b values ({n}, repeat('x', {x - overhead}))" for n, x in enumerate(lengths)),
    )
    assert copy() == len(lengths)


def test_a_failed_insert_or_a_difference_ends_the_copy(source, copy):
    source.run(f"insert d.t {NUMBERS} select i from n")
    with pytest.raises(SqlFailed, match=r"copying d\.t .*Duplicate entry '500'"):
        copy("insert d.t values (500)")
    with pytest.raises(Failed, match=r"the copy of d\.t differs"):
        copy("insert d.t values (0)")
