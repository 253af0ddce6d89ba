"""Goal: an import ends with the source's labels and index results, or names a remedy that works.

Method: a stock source runs DDL under settings that its binlog lacks, and the import cuts over.
"""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from boreal.errors import BadUsage, Failed
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.session import SqlFailed
from boreal.operations.reporter import Silent
from boreal.rpc.generated.compute_pb2 import ControlImportRequest
from data_import.mysql import cutover, definitions, label_checks, rows
from data_import.mysql.address import parse
from data_import.mysql.load import load_dump
from data_import.mysql.schema import Schema
from data_import.mysql.target import target_session
from data_import.source import Target
from tests.integration.compute_node.mysql_replication.servers import as_admin
from tests.integration.compute_node.mysql_replication.test_import_channel import following
from tests.support.prepared_mysql import PASSWORD
from tests.support.waiting import until

__all__ = ["following"]

VOTES = r"""create table d.`vo``tes` (
    id int key, vote enum('👍', '👎', '?', 'it''s, \\)', '🤷') not null default '👎',
    `é` set('👍', '👎') default '👍,👎', wide enum('a', '👍') charset utf16,
    name varchar(9) default 'a👍', body text default ('👍'),
    both_ varchar(20) as (concat(name, '👎')) stored, check (name != '💩'))"""


def target_of(server):
    return Target(host="127.0.0.1", port=server.config.postgres_port, password=PASSWORD)


def test_a_copy_keeps_characters_of_four_bytes(server, source):
    table = inventory.Name("d", "vo`tes")
    source.run(
        VOTES,
        f"insert {table.sql} (id, vote) values (1, '👍')",
        """create table d.parts (a char(1)) partition by list columns (a)
            (partition up values in ('👍'), partition down values in ('👎'))""",
        f"create view d.v as select *, '🎉' as party from {table.sql}",
    )
    as_admin(server, "drop database d")
    address = parse(f"mysql://boreal_replication:secret@127.0.0.1:{source.port}")
    schema = Schema(address=address)
    job = SimpleNamespace(target=target_of(server), reporter=Silent())
    schema.copy_all_but_triggers(job, ["d"])
    with address.connect() as theirs, target_session(job.target) as ours:
        assert "💩" in inventory.definition(ours, table)
        assert not list(label_checks.lost_defaults(theirs))
        rows.Loader(theirs, ours).copy(table)
    later = (
        f"insert {table.sql} (id, vote, wide) values (2, default, 2), (3, 4, 1), (4, 5, 1)",
        "insert d.parts values ('👎')",
        "select * from d.v, d.parts partition (down) order by id",
    )
    assert as_admin(server, *later) == source.run(*later)


AWKWARD = (
    """create table d.`é` (n int auto_increment key, a float default 52.520008,
        `b``` float zerofill not null default 1.2345678, c float default 3.4028234e38,
        d float(9, 6) default 52.520008, e double default 0.30000000000000004,
        f float default (1 / 3), g text default (_latin1 x'e9'), h varbinary(2) default x'ff00',
        i timestamp default '2026-01-01 12:00:00') auto_increment = 7""",
    "create database other collate latin1_bin",
    "create view other.z as select '👍' as thumb",
    "create view d.a as select * from other.z",
    "create trigger d.z before insert on d.t for each row set @fired = '👍'",
    "create trigger d.y before insert on d.t for each row set @fired = concat(@fired, 2)",
    "create trigger d.x before insert on d.t for each row precedes y set @fired = hex(@fired)",
    "use other",
    "create function f(x text) returns text deterministic return collation(x)",
    "alter database other collate utf8mb4_bin",
    "set sql_mode = 'ANSI', time_zone = '+09:00', character_set_client = latin1",
    """create function "ü"() returns enum('é;') comment 'ç' deterministic return 'é' || ';'""",
    'create table d."ß" (n int)',
    """create trigger d."ß" after insert on d."ß" for each row do 'é'""",
    'create view other."ö" as select \'é\' as "ä"',
    "create event d.\"ENABLE\" on schedule at '2037-01-01' do do ' ON COMPLETION PRESERVE ENABLE'",
    "create event d.off on schedule at '2037-01-01' disable do do ' ON COMPLETION PRESERVE ENABLE'",
)
PROGRAMS = """select routine_name, routine_definition, sql_mode, character_set_client,
        collation_connection, database_collation
    from information_schema.routines where routine_schema = 'other'
    union select routine_name, routine_comment, dtd_identifier, '', '', ''
    from information_schema.routines where routine_schema = 'other'
    union select trigger_name, action_statement, event_object_table, action_order, '', ''
    from information_schema.triggers where trigger_schema = 'd'
    union select event_name, event_definition, sql_mode, time_zone, execute_at, database_collation
    from information_schema.events
    union select table_name, view_definition, character_set_client, collation_connection, '', ''
    from information_schema.views where table_schema in ('d', 'other')
    union select schema_name, default_collation_name, '', '', '', ''
    from information_schema.schemata where schema_name = 'other' order by 1, 2"""


def test_a_copy_has_the_sources_defaults_and_programs(server, source):
    source.run(*AWKWARD)
    as_admin(server, "drop database d")
    schema = Schema(address=parse(f"mysql://boreal_replication:secret@127.0.0.1:{source.port}"))
    job = SimpleNamespace(target=target_of(server), reporter=Silent())
    values = """select n, a * 1e0, `b``` * 1e0, c * 1e0, d, e, f * 1e0, g, h, unix_timestamp(i),
        thumb, other.f(''), @fired from d.`é`, d.a"""
    later = ("insert d.`é` () values ()", "insert d.t values (1)", values)
    try:
        schema.copy_all_but_triggers(job, ["d", "other"])
        schema.copy_triggers(job, ["d", "other"])
        assert as_admin(server, *later) == source.run(*later)
        assert as_admin(server, PROGRAMS) == source.run(PROGRAMS)
        states = as_admin(
            server, "select status from information_schema.events order by event_name"
        )
        assert states == [("REPLICA_SIDE_DISABLED",), ("DISABLED",)]
    finally:
        source.run("drop database other")
        as_admin(server, "drop database if exists other")


def test_labels_that_cannot_be_read_are_refused(source):
    source.run(VOTES, "create user plain", "grant select on *.* to plain")
    address = parse(f"mysql://plain@127.0.0.1:{source.port}")
    with address.connect() as session:
        (finding,) = label_checks.check_labels(session)
    assert "d.vo`tes.vote" in finding.objects
    source.run("grant create temporary tables on *.* to plain", "set global super_read_only = 1")
    with address.connect() as session:
        assert not list(label_checks.check_labels(session))
    source.run("set global read_only = 0", "drop user plain")


def test_the_cutover_needs_no_temporary_table_on_the_source_for_intact_labels(server, source):
    """A Boreal cluster with `read_only` refuses one, as this account's privileges do."""
    table = "create table d.moods (mood enum('👍', '👎'))"
    source.run(table, "create user reading", "grant select on *.* to reading")
    as_admin(server, table)
    address = parse(f"mysql://reading@127.0.0.1:{source.port}")
    with address.connect() as theirs, target_session(target_of(server)) as ours:
        assert definitions.difference(theirs, ours) == ""
    source.run("drop user reading")


def test_a_dump_that_has_lost_labels_is_refused(server):
    dump = "USE d; CREATE TABLE `e` (\n  `v` enum('?','?')\n);\nINSERT INTO e VALUES ('👍');\n"
    with pytest.raises(BadUsage, match=r"e\.v is not among its labels"):
        load_dump([dump.encode()], target_of(server), Silent())


def test_a_script_in_an_undeclared_character_set_is_refused(server):
    latin1 = b"use d; create table s (v text);\ninsert into s values ('Zo\xeb Ray');"
    with pytest.raises(SqlFailed, match=r"line 2 .*SET NAMES latin1"):
        load_dump([latin1], target_of(server), Silent())


def test_indexes_find_what_the_sources_find(following, server, source):
    source.run("create table d.stop (value varchar(9))", "insert d.stop values ('cats')")
    for table, setting in (("a", "enable_stopword = 0"), ("b", "user_stopword_table = 'd/stop'")):
        source.run(
            f"set innodb_ft_{setting}",
            f"create table d.{table} (body text, fulltext (body))",
            f"insert d.{table} values ('about cats')",
        )
    source.run(
        """create table d.usual (n int, at timestamp default now(), name text, j json,
            day date as (date(at)), unique (n, day), key (name(3), (date(at)) desc), key ((n / 3)),
            key ((date_format(at, '%Y')))  invisible, key (n, (cast(j as signed array))),
            mood enum('👍', '👎'))""",
        "create table d.unused like d.usual",
        "insert d.usual (n, name) values (1, 'ann'), (null, null)",
        "create view d.v as select week(at) from d.usual",
    )
    until(lambda: "`d`.`v`" in following.call(ControlImportRequest.DESCRIBE).hazard, "the note")
    following.finish()
    search = "select count(*) from d.{} where match (body) against ('{}' in boolean mode)"
    found = [as_admin(server, search.format(x, word)) for x in "ab" for word in ("about", "cats")]
    assert found == [[(1,)], [(1,)], [(1,)], [(0,)]]


def test_what_differs_is_refused_until_its_remedy(following, source, monkeypatch):
    monkeypatch.setattr(cutover, "_QUIET_S", 0)
    source.run(
        "set default_week_format = 1, time_zone = '+09:00'",
        "create view d.v as select week(n) as w from d.t",
        "create table d.e (v enum('a', '👍')) select 'a' as v",
        "create table d.f (v float default 52.520008) select 1 as n",
        "create table d.x (at timestamp, v int as (day(at)), key days (v), key hours ((hour(at))))",
        *("begin", "insert d.t values (2)", "insert d.x (at) values ('2026-03-02')", "commit"),
    )
    remedies = {
        r"WEEK.*d\.v": "alter view d.v as select week(n, 1) as w from d.t",
        r"ENUM.*d\.e": "drop table d.e",
        r"FLOAT.*d\.f": "alter table d.f alter v set default 52.520008",
        r"days of d\.x": "drop index days on d.x",
        r"hours of d\.x": "drop index hours on d.x",
    }
    for reason, remedy in remedies.items():
        with pytest.raises(Failed, match=reason):
            following.finish()
        source.run("set global read_only = 0", remedy)
    following.finish()
