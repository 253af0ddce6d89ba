"""Goal: a reader finds the changed rows of a table without a primary key, and does not start over.

Method: as in test_replay.py. A stock replica of 8.4.2 stops at nearly all these scripts.
"""

import pytest

from tests.integration.compute_node.mysql_replication.servers import as_admin, replay

FUNCTION = "create function f() returns int deterministic begin {}| return 1| end; do f()"
TWICE = FUNCTION.format("update k set n = 2| update k set n = 1")
THERE_AND_BACK = FUNCTION.format("update k set n = 2| update k set n = 5| update k set n = 3")
SHIFT = "insert k (n) values (1), (2), (3); update k set n = n + 1 order by n desc"
UNORDERED = "insert k (n) values (3), (2), (1); update k ignore index (n) set n = n + 1"
PARTITIONED = "partition by hash (n) partitions 1"
SCRIPTS = {
    "a row is lowered twice": f"create table k (n int, key (n)); insert k values (5); {TWICE}",
    "without any index": f"create table k (n int); insert k values (5); {THERE_AND_BACK}",
    "in partitions": f"""create table k (n int, key (n)) {PARTITIONED}; insert k values (5);
        {TWICE}""",
    "by a join with itself": """create table k (n int, m int, key (n, m)); insert k values (5, 5);
        update k a, k b set a.n = 2, b.m = 1""",
    "by one upsert": """create table k (n int, m int, unique (n, m), unique (m));
        insert k values (5, 1);
        insert k values (2, 1), (1, 1) as new on duplicate key update n = new.n""",
    "a unique index is shifted": f"create table k (n int, m int, key (m), unique (n)); {SHIFT}",
    "one that was added later": f"""create table k (n int, m int, key (m));
        alter table k add unique (n); {SHIFT}""",
    "one with partitions": f"create table k (n int, unique (n)) {PARTITIONED}; {SHIFT}",
    "a shift without ORDER BY": f"create table k (n int, unique (n)); {UNORDERED}",
    "one by a join": """create table k (n int, unique (n)); insert k values (1), (2), (3);
        insert t values (3), (2), (1); update t straight_join k on k.n = t.n set k.n = k.n + 1""",
    "a value moves in the second index": """create table k (n int, s text, unique (n),
        unique (s(5))); insert k values (3, 'a'), (2, 'b'), (1, null);
        update k set s = elt(n, 'A', 'c', null)""",
    "one in a multi-valued index": """create table k (n int, j json, key (n),
        unique ((cast(j as unsigned array)))); insert k values (2, '[1, 2]'), (1, '[3]');
        update k set j = if(n = 2, '[1]', '[2, 3]')""",
    "ordered, in partitions without an index": f"create table k (n int) {PARTITIONED}; {SHIFT}",
    "the only index is spatial": """create table k (n int, g point not null srid 0, spatial (g));
        insert k values (1, point(1, 1)), (2, point(2, 2));
        update k set n = 3 where n = 1; delete from k where n = 2""",
    "the only index is multi-valued": """create table k (n int, j json,
        key ((cast(j as unsigned array)))); insert k values (1, '[1, 2]'), (2, '[]');
        update k set n = 3 where n = 1; delete from k where n = 2""",
}


@pytest.mark.parametrize("case", SCRIPTS)
async def test_it_has_the_writers_rows(case, server, replica):
    await replay(SCRIPTS[case], server, replica)
    question = "select * from d.k order by n"
    assert as_admin(replica, question) == as_admin(server, question)
    assert "could not find key" not in (server.config.data_dir / "mysqld.log").read_text()


@pytest.mark.parametrize(
    ("indexes", "change"),
    [
        ("", "n = n + 10"),
        (", key (n)", "n = n + 10 order by n"),
        (", unique (n), unique (m)", "m = n order by n"),
        (", unique (n)", "n = null"),
    ],
)
def test_the_rows_of_an_ordinary_update_share_an_event(server, indexes, change):
    """Each event costs the reader a scan."""
    as_admin(
        server, f"create table d.k (n int, m int{indexes})", "insert d.k (n) values (1), (2), (3)"
    )
    events = as_admin(server, f"update d.k set {change}", "show binlog events")
    assert [kind for _, _, kind, *_ in events].count("Update_rows") == 1
