"""Goal: a reader's foreign keys change the rows that the writer's did, or the reader stops first.

Method: as in test_replay.py. The binlog lacks the changes of cascades, so the applier makes them.
The plugin's part in that must not change the writer's rows, so a stock server runs each script too.
"""

from __future__ import annotations

import pymysql
import pytest

from boreal.errors import ProcessFailed
from tests.integration.compute_node.mysql_replication.servers import as_admin, replay, statements_of

ROWS = "values (1, 1), (2, 2), (3, 3), (4, 2)"
JOINED = "delete p, c from p join c on c.p = p.n"
MANY_ROWS = """insert t with recursive x (n) as (select 1 union select n + 1 from x where n < 150)
    select a.n from x a, x b"""
UNCHECKED = "set foreign_key_checks = 0| {}| set foreign_key_checks = 1"
TRIGGER = "create trigger g before {} for each row begin {}| end"
UNCHECKED_INSERT = TRIGGER.format("insert on t", UNCHECKED)


def family(rules="on delete cascade", parent="primary key (n)", child="primary key (id)"):
    """A parent `p` with five rows, of which the first three have rows in the child `c`."""
    return f"""set restrict_fk_on_non_standard_key = 0; create table p (n int, {parent});
        create table c (id int, p int, {child}, foreign key (p) references p (n) {rules});
        insert p values (1), (2), (3), (4), (5); insert c {ROWS}"""


WITHOUT_KEY = family("on update cascade", parent="key (n)")
REPLAYED = {
    "an ordered update without a key": f"{WITHOUT_KEY}; update p set n = n + 1 order by n desc",
    "an update of a nullable key": f"""{family("on update cascade", parent="unique (n)")};
        update p set n = n + 1 where n < 4 or n > 3 order by n desc""",
    "rows without children between others": f"""{WITHOUT_KEY}; delete from c where p = 2;
        update p set n = if(n = 5, 9, n + 1) order by n desc;
        update p set n = n - 1 order by n""",
    "an ordered update in a procedure": f"""{WITHOUT_KEY};
        create procedure shift() update p set n = n + 1 order by n desc; call shift()""",
    "a trigger's last change is not logged": f"""{WITHOUT_KEY};
        create temporary table scratch (n int key); insert scratch values (1);
        create trigger g after update on p for each row update scratch set n = n + 1;
        update p set n = n + 1 order by n desc""",
    "children right after a long change of such a parent": f"""{WITHOUT_KEY};
        begin; {MANY_ROWS}; update p set n = n + 1 order by n desc; commit; insert c values (5, 2);
        insert p values (7); insert c values (6, 7)""",
    "parent and child": f"{family()}; {JOINED} where p.n = 2; {JOINED}",
    "parent and child in a transaction": f"""{family()};
        begin; {JOINED} where p.n = 2; delete from c where id = 1; {JOINED}; commit""",
    "parent and child without keys": f"""{family(parent="key (n)", child="key (id)")};
        {JOINED} where p.n = 2""",
    "parent and child without the child's key": f"""{family(child="key (id)")};
        {JOINED} where p.n = 2""",
    "parent and child with SET NULL": f"{family('on delete set null')}; {JOINED} where p.n = 2",
    "parent and child with a trigger": f"""{family()};
        create trigger g after delete on c for each row insert t values (old.id);
        {JOINED} where p.n = 2""",
    "a trigger that deletes the parent": f"""{family()};
        {TRIGGER.format("delete on c", "delete from p where n = old.p")};
        delete from c where id = 1""",
    "parent and child in a failed statement": f"""{family()};
        create table x (n int, foreign key (n) references p (n)); insert x values (3);
        create procedure attempt() begin declare continue handler for sqlexception do 1|
            {JOINED}| end;
        begin; call attempt(); delete from c where id = 1; commit""",
    "an update of parent and child": f"""{family("on update cascade")};
        update p straight_join c on c.p = p.n set p.n = p.n + 10, c.id = c.id + 10""",
    "a session without checks": f"""{family()}; begin; delete from p where n = 1;
        set foreign_key_checks = 0; delete from p where n = 2; set foreign_key_checks = 1;
        delete /*+ set_var(foreign_key_checks = 0) */ from p where n = 3; commit""",
    "a procedure without checks": f"""{family()};
        create procedure clean() begin {UNCHECKED.format("delete from p")}| end; call clean()""",
    "a trigger without checks where nothing cascades": f"""{family()};
        {UNCHECKED_INSERT.format("delete from c where id = 1")}; insert t values (1)""",
}
CHECKS_OFF = {
    "in a trigger": f"{UNCHECKED_INSERT.format('delete from p')}; insert t values (1)",
    "before the row of a trigger": f"""
        {TRIGGER.format("delete on p", UNCHECKED.format("insert t values (1)"))}; delete from p""",
    "after a call": f"""create procedure note() insert c values (9, 1);
        {TRIGGER.format("delete on p", f"call note()| {UNCHECKED.format('insert t values (1)')}")};
        delete from p where n = 2""",
    "in a function": f"""create function f() returns int deterministic begin
        insert t values (1)| {UNCHECKED.format("delete from p")}| return 1| end; do f()""",
    "by a hint": f"""{
        TRIGGER.format("insert on t", "delete /*+ set_var(foreign_key_checks = 0) */ from p")
    }; insert t values (1), (2)""",
    "before an orphan": f"""{UNCHECKED_INSERT.format("insert c values (new.n, 99)")};
        insert t values (8), (9)""",
    "after a partitioned table's row": f"""alter table t partition by hash (n) partitions 2;
        {TRIGGER.format("insert on t", UNCHECKED.format("delete from p where n = new.n"))};
        insert t values (1), (2)""",
}
REPLAYED |= {f"checks off {case}": f"{family()}; {script}" for case, script in CHECKS_OFF.items()}
CALLERS = {
    "update on p": "update p set n = n + 10",
    "delete on p": "delete from p",
    "insert on c": "insert ignore c values (8, 98), (9, 99)",
}
# InnoDB keeps the value with which a trigger has last used a table.
REPLAYED |= {
    f"checks {not outer} {moment} {event}": f"""{family("on delete cascade on update cascade")};
        create trigger g {moment} {event} for each row begin set foreign_key_checks = {not outer}|
            insert t values (1)| set foreign_key_checks = {outer}| end;
        set foreign_key_checks = {outer}; {caller}"""
    for event, caller in CALLERS.items()
    for moment, outer in (("before", True), ("after", True), ("after", False))
}
REPLAYED["checks off before a temporary table's row"] = f"""{family()};
    create temporary table scratch (n int); create function f() returns int deterministic begin
    {UNCHECKED.format("insert t values (1)")}| return 1| end;
    begin; insert scratch values (f()); delete from p where n = 2; commit"""
REPLAYED["checks off before a row with AUTO_INCREMENT"] = f"""{family()};
    alter table c modify id int auto_increment;
    {TRIGGER.format("insert on c", UNCHECKED.format("insert t values (1)"))};
    insert ignore c values (8, 98), (null, 99), (null, 97)"""
KEYLESS_CHILD = family("on delete set null on update cascade", child="key (id)")
MOVES_PARENT = TRIGGER.format("update on c", "update p set n = n + 10 where n = old.p")
STALE = {
    "deleted": f"{JOINED} where p.n = 2",
    "deleted under LOCK TABLES": f"""lock tables p write, c write; {JOINED} where p.n = 2;
        unlock tables""",
    "updated": f"""alter table c add b text, add v int as (id + 1), add key (v);
        update c set b = repeat(id, 9000); {MOVES_PARENT};
        create trigger h after update on c for each row insert t values (old.p), (new.p);
        update c set id = id + 10, b = concat(b, 'x')""",
    "updated in the same column": f"{MOVES_PARENT}; update c set p = 5 where id < 3",
}
REPLAYED |= {
    f"a row without a key is {case} after a cascade": f"{KEYLESS_CHILD}; {script}"
    for case, script in STALE.items()
}
REPLAYED["a row with a key is updated after a cascade"] = f"""{family("on update cascade")};
    alter table c modify id varchar(9); {MOVES_PARENT}; update c set id = concat(id, 'x')"""


@pytest.mark.parametrize("case", REPLAYED)
async def test_it_has_the_writers_rows(case, server, replica, source):
    await replay(REPLAYED[case], server, replica)
    source.run("use d", "alter table t drop primary key", *statements_of(REPLAYED[case]))
    for table in "pct":
        question = f"select * from d.{table} order by 1"
        assert as_admin(replica, question) == as_admin(server, question) == source.run(question)


@pytest.mark.parametrize("child", ["key (id)", "primary key (id)"])
def test_an_update_of_a_row_that_its_cascade_has_deleted_fails(server, child):
    """A stock server restores that row, but not in the table's secondary indexes."""
    trigger = TRIGGER.format("update on c", "delete from p where n = old.p")
    script = f"use d; {family(child=child)}; alter table c add m int; {trigger}; update c set m = 1"
    with pytest.raises(pymysql.OperationalError, match="Can't find record"):
        as_admin(server, *statements_of(script))
    assert as_admin(server, "select count(*), count(m) from d.c") == [(4, 0)]
    assert as_admin(server, "check table d.c")[0][-1] == "OK"


async def test_it_stops_at_any_other_missing_row(server, replica):
    await replay(family(), server, replica)
    as_admin(
        replica,
        *("stop replica", "set global super_read_only = off"),
        *("delete from d.c where id = 1", "set global super_read_only = on"),
    )
    script = f"begin; {JOINED} where p.n = 2; delete from c where id = 1; commit"
    with pytest.raises(ProcessFailed, match="Can't find record"):
        await replay(script, server, replica)
