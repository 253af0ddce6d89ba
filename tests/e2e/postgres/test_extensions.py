"""Goal: extensions work here as elsewhere, what they keep is the same on every instance, and the
master user creates them himself.

Method: a cluster of real processes. Every extension there is gets created; a table for each kind of
index is written to after the index is made, too. Answers from the index must be those of a scan of
the table, on the writer, on its reader, and once the two have changed roles.
"""

from __future__ import annotations

from typing import NamedTuple

import psycopg
import pytest

from boreal.engines.majors import DEFAULT
from boreal.engines.postgres.extensions import POLICIES
from boreal.model import like_aurora
from tests.e2e.local import LocalCluster
from tests.e2e.postgres.dynamic_settings import turned_off
from tests.e2e.roles import await_replay, settled
from tests.support.waiting import TIMEOUT_S

READERS = 1


class Kind(NamedTuple):
    """A kind of index, named after its table."""

    value: str
    """What row `i` has."""
    method: str
    question: str
    """What the index can answer."""

    def rows(self, first: int, last: int) -> str:
        return f"select i, {self.value} as v from generate_series({first}, {last}) i"


_WORDS = "md5(i::text)"
_FEW = "i % 50"
_POINT = "array[sin(i), cos(7 * i), sin(3 * i)]::vector(3)"
_NEAREST = "order by v <-> '[0.1, 0.2, 0.3]' limit 10"
KINDS = {
    "trigrams_gin": Kind(_WORDS, "gin (v gin_trgm_ops)", "where v like '%abc%'"),
    "trigrams_gist": Kind(_WORDS, "gist (v gist_trgm_ops)", "where v like '%abc%'"),
    "paths_gist": Kind("text2ltree('top.' || i % 9 || '.' || i)", "gist (v)", "where v <@ 'top.7'"),
    "bloom_of_two": Kind(_FEW, "bloom (v, i)", "where v = 7"),
    "hstore_gin": Kind("hstore('n', (i % 50)::text)", "gin (v)", "where v @> 'n=>7'"),
    "btree_in_gin": Kind(_FEW, "gin (v)", "where v = 7"),
    "btree_in_gist": Kind(_FEW, "gist (v)", "where v between 7 and 8"),
    "intarray_gin": Kind("array[i % 50, i % 3]", "gin (v gin__int_ops)", "where v @@ '7&!1'"),
    "intarray_gist": Kind("array[i % 50, i % 3]", "gist (v gist__int_ops)", "where v @> '{7,1}'"),
    "cube_gist": Kind("cube(array[i % 40, i % 41])", "gist (v)", "where v <@ '(1,1),(9,9)'"),
    "segments_gist": Kind(
        "format('%s..%s', i % 40, i % 40 + 2)::seg", "gist (v)", "where v && '7..8'"
    ),
    "citext_btree": Kind(
        "upper(md5((i % 50)::text))::citext", "btree (v)", "where v = md5('7')::citext"
    ),
    "vector_hnsw": Kind(_POINT, "hnsw (v vector_l2_ops)", _NEAREST),
    "vector_ivfflat": Kind(_POINT, "ivfflat (v vector_l2_ops) with (lists = 4)", _NEAREST),
}
_NEEDED = {"pg_stat_statements", "pg_trgm", "pgcrypto", "postgres_fdw", "vector"}
_NEED_PRELOADING = {"pg_cron", "pgaudit"}  # see test_packaged_extensions.py
_BY_INDEX = "-c enable_seqscan=off -c hnsw.ef_search=1000 -c ivfflat.probes=4"
_BY_SCAN = "-c enable_indexscan=off -c enable_bitmapscan=off -c enable_indexonlyscan=off"
_COUNTED = "select calls from pg_stat_statements where query = 'select count(*) from cube_gist'"


def refused(connection: psycopg.Connection[tuple[object, ...]], *statements: str) -> None:
    for statement in statements:
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            connection.execute(statement.encode())


def create_all(connection: psycopg.Connection[tuple[object, ...]]) -> tuple[set[str], set[str]]:
    """Create every extension that may be; return their names, and those that may not."""
    available = connection.execute("select name from pg_available_extensions").fetchall()
    names = {str(name) for (name,) in available} - _NEED_PRELOADING
    closed = {name for name in names if name in POLICIES and not POLICIES[name].trusted}
    for name in sorted(names - closed):
        connection.execute(f'create extension if not exists "{name}" cascade'.encode())
    return names - closed, closed


def test_the_master_user_creates_them(cluster: LocalCluster) -> None:
    with cluster.connect() as connection:
        created, closed = create_all(connection)
    assert closed == set()  # 16 has adminpack: see test_majors.py
    assert created >= _NEEDED


def test_what_reaches_further_stays_refused_with_the_opt_out(cluster: LocalCluster) -> None:
    """Aurora lacks most of these extensions."""
    with turned_off(cluster, like_aurora.SETTING), cluster.connect() as connection:
        create_all(connection)
        connection.execute("create server files foreign data wrapper file_fdw")
        refused(
            connection,
            "create foreign table t (line text) server files options (filename '/etc/passwd')",
            "create foreign table t (line text) server files options (program 'id')",
            "select get_raw_page('pg_class', 0)",
            "select heap_force_kill('pg_class'::regclass, array['(0,1)'::tid])",
            "select * from pg_get_wal_stats('0/0', '0/1')",
            "select dblink_connect_u('dbname=postgres')",
        )
        with pytest.raises(psycopg.Error, match="password"):
            connection.execute("select dblink_connect('dbname=postgres')")
        told = cluster.dsn.replace("'", "''")
        answer = connection.execute(f"select * from dblink('{told}', 'select 1') as t (i int)")
        assert answer.fetchall() == [(1,)]


def answers(cluster: LocalCluster, dsn: str, options: str) -> dict[str, list[tuple[object, ...]]]:
    """What every kind answers there."""
    with cluster.connect(dsn, options=options) as connection:
        return {
            name: sorted(connection.execute(f"select i from {name} {kind.question}").fetchall())
            for name, kind in KINDS.items()
        }


def unused(cluster: LocalCluster) -> set[str]:
    """The indexes that do not answer their question."""
    with cluster.connect(options=_BY_INDEX) as connection:
        plans = {
            name: str(
                connection.execute(f"explain select i from {name} {kind.question}").fetchall()
            )
            for name, kind in KINDS.items()
        }
    return {name for name, plan in plans.items() if f"{name}_v" not in plan}


def test_what_they_keep_is_the_same_everywhere(cluster: LocalCluster) -> None:
    with cluster.connect() as connection:
        create_all(connection)
        for name, kind in KINDS.items():
            for statement in (
                f"create table {name} as {kind.rows(1, 700)}",
                f"create index {name}_v on {name} using {kind.method}",
                f"insert into {name} {kind.rows(701, 1000)}",
                f"delete from {name} where i % 10 = 3",
                f"vacuum analyze {name}",
                f"insert into {name} {kind.rows(1001, 1100)}",
            ):
                connection.execute(statement.encode())
    right = answers(cluster, cluster.dsn, _BY_SCAN)
    assert all(right.values())
    assert unused(cluster) == set()
    assert answers(cluster, cluster.dsn, _BY_INDEX) == right
    counts(cluster, cluster.dsn)
    same_on_reader(cluster, right)
    cluster.boreal("failover")
    assert answers(cluster, cluster.dsn, _BY_INDEX) == right
    counts(cluster, cluster.dsn)
    same_on_reader(cluster, right)


def same_on_reader(cluster: LocalCluster, right: dict[str, list[tuple[object, ...]]]) -> None:
    """The reader has all that was written so far, and its indexes answer the same."""
    (reader,) = cluster.reader_names()
    settled(cluster)
    await_replay(cluster, reader)
    dsn = cluster.dsn_of(reader)
    assert answers(cluster, dsn, _BY_INDEX) == right
    counts(cluster, dsn)


def counts(cluster: LocalCluster, dsn: str) -> None:
    """pg_stat_statements counts there."""
    before = sum(calls for (calls,) in cluster.query(_COUNTED, dsn))
    cluster.query("select count(*) from cube_gist", dsn)
    assert cluster.query(_COUNTED, dsn) == [(before + 1,)]


def test_storage_has_the_same_pages(cluster: LocalCluster) -> None:
    assert " 0  pages differ" in cluster.boreal("verify", timeout_s=TIMEOUT_S)


def test_status_says_what_runs(cluster: LocalCluster) -> None:
    for row in cluster.status()["compute"]:
        assert row["postgres"]["origin"] == DEFAULT.bundled
        assert set(row["postgres"]["extensions"]) >= _NEEDED
        assert row["missing_extensions"] == []
