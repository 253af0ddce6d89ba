"""A wide, seeded workload for MySQL: it makes InnoDB write every kind of redo record it can.

`run(connection)` runs all of it in the connection's database, which should be empty. The connection
must be in autocommit mode. Each phase creates the tables it uses, except that `after_index_builds`
needs `index_builds`.
"""

from __future__ import annotations

import json
import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

import pymysql

from boreal.concurrency.waiting import wait_until

_ROW_FORMATS = ("dynamic", "compact", "redundant")
_KEYS = 1500
WITHOUT_STABLE_CHECKSUM = frozenset({"virtual_keys"})
"""CHECKSUM TABLE gives another result each time for a table with a multi-valued index."""


class Workload:
    """A session and a source of random values. `scale` multiplies the number of changes."""

    def __init__(self, connection: pymysql.Connection[Any], seed: int = 1, scale: int = 1) -> None:
        self.random = random.Random(seed)
        self.scale = scale
        self._cursor = connection.cursor()

    def sql(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        self._cursor.execute(statement, values or None)
        return list(self._cursor.fetchall())

    def script(self, *statements: str) -> None:
        for statement in statements:
            self.sql(statement)

    def text(self, longest: int) -> str:
        length = self.random.randint(0, longest)
        return "".join(self.random.choices("abcdefgh ijklmnopé", k=length))

    def create(self, table: str, options: str = "") -> None:
        """Create a table for `change_rows`, and fill it."""
        self.script(
            f"create table {table} (id int primary key, a int, b varchar(255), c text, j json,"
            f" f char(9) charset latin1, v int as (a + 1), key (a), key (b(100)), key (v))"
            f" {options}",
            f"insert into {table} (id, a, b) {_numbers(_KEYS // 3)}"
            " select i * 3, i, repeat(md5(i), i % 6) from numbers",
        )

    def change_rows(self, table: str, transactions: int) -> None:
        """Run transactions of mixed changes. Every fourth is rolled back."""
        for _ in range(transactions * self.scale):
            self.sql("begin")
            for _ in range(40):
                self._change(table)
            self.sql(self.random.choice(("commit", "commit", "commit", "rollback")))

    def await_purge(self) -> None:
        """Wait until InnoDB has removed the rows that were deleted so far."""
        history = "select count from information_schema.innodb_metrics where name = %s"
        wait_until(
            lambda: self.sql(history, "trx_rseg_history_len")[0][0] == 0,
            timeout_s=120,
            otherwise=lambda: TimeoutError("InnoDB did not purge"),
        )

    def _change(self, table: str) -> None:
        pick, key = self.random.choice, self.random.randrange(_KEYS)
        near = f"where id between {key} and {key + pick((0, 3, 9, 9, 40))}"
        kind = self.random.randrange(10)
        if kind < 4:
            large = pick((20,) * 15 + (40_000,))
            self.sql(
                f"replace into {table} (id, a, b, c, j) values (%s, %s, %s, %s, %s)",
                key,
                pick((None, key)),
                self.text(200),
                pick((None, self.text(300), self.text(large))),
                json.dumps({"text": self.text(large), "n": key}),
            )
        elif kind < 6:
            self.sql(
                f"update {table} set a = %s, f = %s {near}", pick((None, 7)), pick((None, "f"))
            )
        elif kind < 7:
            self.sql(f"update {table} set b = %s {near}", self.text(200))
        elif kind < 8:  # an equal key with other bytes changes a secondary index in place
            self.sql(f"update {table} set b = {pick(('upper', 'lower'))}(b) {near}")
        elif kind < 9:  # a partial update of a large value
            self.sql(f"update {table} set j = json_set(j, '$.n', {key}) {near}")
        else:
            self.sql(f"delete from {table} {near}")


def _numbers(count: int) -> str:
    """The table `numbers (i)` from 0 to `count` - 1, without deep recursion."""
    return (
        "with recursive small (n) as (select 0 union all select n + 1 from small where n < 199),"
        " numbers (i) as (select a.n * 200 + b.n from small a, small b"
        f" where a.n * 200 + b.n < {count} order by 1)"
    )


def row_formats(work: Workload) -> None:
    for row_format in _ROW_FORMATS:
        work.create(f"rows_{row_format}", f"row_format={row_format}")
        work.change_rows(f"rows_{row_format}", 8)


def instant_columns(work: Workload) -> None:
    """Rows of many versions on one page, and changes to columns behind a dropped one."""
    for row_format in ("dynamic", "redundant"):
        table = f"instant_{row_format}"
        work.create(table, f"row_format={row_format}")
        for change in (
            "add x int default 5 after id, add w int",
            "add y varchar(300) null first",
            "drop x",
            "add z char(3) not null default 'z', modify c text after id",
            "drop y",
        ):
            work.sql(f"alter table {table} {change}, algorithm=instant")
            work.change_rows(table, 1)
            for value in ("id", "id + 1", "null", "2"):
                work.sql(f"update {table} set w = {value} where id % 5 = 0")


def prefix_keys(work: Workload) -> None:
    """A column that a row stores twice, and nullable columns of the first version dropped."""
    for row_format in ("dynamic", "redundant"):
        table, spare = f"prefix_{row_format}", [f"n{number}" for number in range(9)]
        work.sql(
            f"create table {table} ({' int, '.join(spare)} int, k varchar(300), a int,"
            f" primary key (k(100))) row_format={row_format}"
        )
        for step, change in enumerate(("drop n1, drop n2", "add x int first", "drop n0", "drop x")):
            work.script(
                f"insert into {table} (k, a, n5) {_numbers(400)}"
                f" select repeat(md5(i * 4 + {step}), 5), i, i from numbers",
                f"alter table {table} {change}, algorithm=instant",
                f"update {table} set a = a + 1, n5 = nullif(a % 3, 0) where a % 2 = 0",
                f"delete from {table} where a % 7 = {step}",
            )


def virtual_keys(work: Workload) -> None:
    """Updates in place of an index on a virtual column, and a multi-valued index."""
    work.script(
        "create table virtual_keys (id int primary key, t varchar(40), j json,"
        " v varchar(40) as (reverse(t)), key (v), key ((cast(j -> '$' as unsigned array))))",
        f"insert into virtual_keys (id, t, j) {_numbers(500)}"
        " select i, md5(i), json_array(i, i + 1) from numbers",
        "update virtual_keys set t = upper(t) where id % 2 = 0",
        "update virtual_keys set j = json_array(id, id + 2) where id % 3 = 0",
    )


def wide_rows(work: Workload) -> None:
    """Nearly as many columns as InnoDB allows."""
    columns = ", ".join(f"c{number} tinyint" for number in range(1010))
    for row_format in ("dynamic", "redundant"):
        table = f"wide_{row_format}"
        work.sql(f"create table {table} (id int primary key, {columns}) row_format={row_format}")
        for step, change in enumerate(("drop c5", "add x varchar(300) first")):
            work.script(
                f"insert into {table} (id, c{step}, c1009) {_numbers(40)}"
                f" select i * 2 + {step}, i, i from numbers",
                f"alter table {table} {change}, algorithm=instant",
                f"update {table} set c1009 = c1009 + 1, c1008 = nullif(id % 3, 0)",
                f"delete from {table} where id % 7 = {step}",
            )


def deep_trees(work: Workload) -> None:
    """Trees of three levels that lose their first, last and inner pages, and then all rows."""
    for row_format in ("dynamic", "redundant"):
        for threshold in (1, 50):  # 1: a page is emptied, not merged
            table, rows = f"deep_{row_format}_{threshold}", 1200 * work.scale
            work.script(
                f"create table {table} (k varbinary(700) primary key, n int auto_increment,"
                f" key (n)) row_format={row_format} comment 'MERGE_THRESHOLD={threshold}'",
                f"insert into {table} (k) {_numbers(rows)} select repeat(md5(i), 21) from numbers",
                f"delete from {table} where k < '9' order by k",
                f"delete from {table} where k > 'e' order by k desc",
                f"delete from {table} where n % 10 < 7",
                "begin",
                f"insert into {table} (k) {_numbers(300)}"
                " select rpad(lpad(999 - i, 3, '0'), 700, 'x') from numbers",
                "rollback",
            )
    work.sql("delete from deep_dynamic_50")
    work.await_purge()


def spatial(work: Workload) -> None:
    for row_format in ("dynamic", "redundant"):
        table = f"spatial_{row_format}"
        work.sql(
            f"create table {table} (id int auto_increment primary key, g point not null srid 0,"
            f" spatial key (g)) row_format={row_format}"
        )
        for _ in range(4 * work.scale):
            seed = work.random.randrange(10**6)
            work.script(
                f"insert into {table} (g) {_numbers(400)}"
                f" select point(crc32(i + {seed}), crc32(-i - {seed})) from numbers",
                f"delete from {table} where id % 5 = {seed % 5}",
            )
        work.sql(f"delete from {table} where st_x(g) < 2e9")


def fulltext(work: Workload) -> None:
    work.sql("create table words (id int auto_increment primary key, t text, fulltext (t))")
    for _ in range(2 * work.scale):
        rows = [work.text(200) for _ in range(100)]
        work.sql("insert into words (t) values " + ", ".join(["(%s)"] * len(rows)), *rows)
        work.sql("delete from words where id % 3 = 0")


def partitions_and_ddl(work: Workload) -> None:
    (other,) = work.sql("select concat(database(), '_other')")[0]
    work.sql(f"create database {other}")
    work.create(f"{other}.parts", "partition by hash (id) partitions 3")
    work.change_rows(f"{other}.parts", 2)
    work.script(
        f"rename table {other}.parts to parts",
        f"drop database {other}",
        "alter table parts truncate partition p1",
        "create view parts_view as select id from parts",
        "create table no_key (a int, b blob) row_format=compact",
        "insert into no_key select a, repeat(b, 99) from parts",
        "alter table no_key add c int, algorithm=copy",
        "create table dropped like no_key",
        "insert into dropped select * from no_key",
        "truncate dropped",
        "drop table dropped",
    )


def xa(work: Workload) -> None:
    work.create("xa_rows")
    for outcome in ("commit", "rollback"):
        work.script(
            "xa start 'workload'",
            "update xa_rows set a = a + 1, c = md5(a)",
            "xa end 'workload'",
            "xa prepare 'workload'",
            f"xa {outcome} 'workload'",
        )


def undo_truncation(work: Workload) -> None:
    state = "select state from information_schema.innodb_tablespaces where name = 'innodb_undo_001'"
    work.sql("create undo tablespace undo_extra add datafile 'undo_extra.ibu'")
    work.sql("alter undo tablespace innodb_undo_001 set inactive")
    wait_until(
        lambda: work.sql(state) == [("empty",)],
        timeout_s=120,
        otherwise=lambda: TimeoutError("InnoDB did not truncate its undo tablespace"),
    )
    work.sql("alter undo tablespace innodb_undo_001 set active")
    work.create("after_truncation")
    work.change_rows("after_truncation", 2)


def index_builds(work: Workload) -> None:
    for row_format in ("dynamic", "redundant"):
        table = f"built_{row_format}"
        work.create(table, f"row_format={row_format}")
        work.change_rows(table, 2)
        work.script(
            f"alter table {table} drop key a",
            f"alter table {table} add key (f, a)",  # it reuses the pages that were just freed
            f"optimize table {table}",
            f"alter table {table} add key (a, b(20))",
        )


def after_index_builds(work: Workload) -> None:
    for row_format in ("dynamic", "redundant"):
        work.change_rows(f"built_{row_format}", 4)


@dataclass(frozen=True)
class Phase:
    run: Callable[[Workload], None]
    logged: bool = True
    """False if InnoDB writes pages without redo."""
    needs_admin: bool = False
    """True if the master user lacks the rights."""

    @property
    def name(self) -> str:
        return self.run.__name__


PHASES = (
    Phase(row_formats),
    Phase(instant_columns),
    Phase(prefix_keys),
    Phase(virtual_keys),
    Phase(wide_rows),
    Phase(spatial),
    Phase(fulltext),
    Phase(partitions_and_ddl),
    Phase(xa),
    Phase(deep_trees),
    Phase(undo_truncation, needs_admin=True),
    Phase(index_builds, logged=False),
    Phase(after_index_builds),
)
USER_PHASES = tuple(phase for phase in PHASES if not phase.needs_admin)


def run(
    connection: pymysql.Connection[Any],
    phases: Iterable[Phase] = USER_PHASES,
    *,
    seed: int = 1,
    scale: int = 1,
) -> None:
    work = Workload(connection, seed, scale)
    for phase in phases:
        phase.run(work)
