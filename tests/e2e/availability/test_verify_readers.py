"""Goal: `boreal verify` names a table whose rows differ on a PostgreSQL reader, and no other.

Method: the reader's file gets an outdated page with a right checksum, while clients write. Row
security hides that table's rows from the master user.
"""

from __future__ import annotations

import re

from boreal.engines.postgres.wal_positions import FLUSH_LSN, REPLAY_LSN
from tests.e2e.roles import settled
from tests.e2e.verifying import repeating, verify
from tests.support.waiting import until

READERS = 1

CLERKS_INDEX = """create role clerk; grant clerk to boreal; grant create on schema public to clerk;
    set role clerk; create table indexed as select 1 as n;
    create function as_clerk() returns int immutable language plpgsql as
      'begin assert user = ''clerk''; return 1; end';
    create index on indexed ((n + as_clerk())); reset role"""
"""The planner calls its function, which fails with the master user's rights."""


def shows_outdated_page(cluster, reader):
    """False if the reader's prewarm has taken the right page first."""
    cluster.query("drop table if exists outdated")
    cluster.query("create table outdated as select 1 as n")
    ((path,),) = cluster.query("select pg_relation_filepath('outdated')")
    cluster.query("checkpoint")
    page = (cluster.pgdata(cluster.writer_name()) / path).read_bytes()
    cluster.query("update outdated set n = 2")
    ((lsn,),) = cluster.query(f"select {FLUSH_LSN}")
    replayed = f"select {REPLAY_LSN} >= '{lsn}'"
    until(lambda: cluster.query(replayed, cluster.dsn_of(reader)) == [(True,)], "the replay")
    with (cluster.pgdata(reader) / path).open("r+b") as file:
        file.write(page)
    return cluster.query("table outdated", cluster.dsn_of(reader)) == [(1,)]


def test_an_outdated_page_on_a_reader(cluster):
    settled(cluster)
    (reader,) = cluster.reader_names()
    cluster.query("create database rows template template0 encoding 'SQL_ASCII' locale 'C'")
    with cluster.connect(dbname="rows", client_encoding="SQL_ASCII") as session:
        session.execute(b"""create table "t\xe9 '%s\\{}" as select '\xe9' as t, 1 as hash""")
    cluster.query("create table toggled as select 1 as n")
    cluster.query("create unlogged table unlogged as select 1 as n")
    cluster.query(CLERKS_INDEX)
    until(lambda: shows_outdated_page(cluster, reader), "a wrong row on the reader")
    cluster.query("alter table outdated enable row level security, force row level security")

    with repeating(cluster, "update toggled set n = -n"):
        code, text = verify(cluster)
    cluster.query("drop table outdated")
    cluster.query("drop database rows")
    cluster.query("drop owned by clerk; drop role clerk")
    assert (code, re.findall(r"(\w+) has other rows", text)) == (1, ["outdated"]), text
    assert re.findall(r"(\S+) was (?:skipped|not)", text) == [], text
