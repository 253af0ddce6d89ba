"""The everyday jobs of both engines, as input for the engines' own clients. Pure."""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from boreal.engines import POSTGRES
from boreal.errors import BadUsage

COMMON, OTHER = "common", "other"
"""The groups of jobs. Each has its own geometric mean, and its name selects all its jobs."""
_TRUNCATED_TABLES = 20
_SEED_TABLES = 50


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """One timed piece of work. It can be repeated on the same server."""

    name: str
    title: str
    program: Sequence[str] = ()
    """One of the engine's programs and its arguments; by default its SQL client."""
    scripts: Sequence[str] = ("",)
    """The standard input of each process. The processes run at the same time."""
    needs: str = ""
    """The name of the job that creates the tables for this one."""
    prepare: str = ""
    """SQL that runs once beforehand, and is not timed."""


def jobs_of(engine: str, size: float) -> dict[str, list[Job]]:
    """An engine's jobs by group, in the order of a run. `size` multiplies the work of each."""

    def scaled(count: int) -> int:
        return max(1, round(count * size))

    return (_postgres_jobs if engine == POSTGRES else _mysql_jobs)(scaled)


def select(groups: dict[str, list[Job]], names: Collection[str]) -> set[str]:
    """The names of the jobs that `names` select; of all, if there are none. Raises BadUsage."""
    known = {group: [job.name for job in jobs] for group, jobs in groups.items()}
    known |= {job.name: [job.name] for jobs in groups.values() for job in jobs}
    if unknown := [name for name in names if name not in known]:
        raise BadUsage(f"there is no job {unknown[0]!r}; choose from {', '.join(known)}")
    return {job for name in names or groups for job in known[name]}


def _each(template: str, count: int) -> str:
    return "".join(template.format(number) for number in range(count))


def _repeated(name: str, what: str, count: int, sql: str, needs: str = "") -> Job:
    return Job(name=name, title=f"{count:,} {what}", scripts=[sql * count], needs=needs)


def _postgres_jobs(scaled: Callable[[int], int]) -> dict[str, list[Job]]:
    def pgbench(name: str, title: str, options: str) -> Job:
        return Job(name=name, title=title, program=("pgbench", *options.split()), needs="load")

    def on_rows(name: str, title: str, sql: str) -> Job:
        return Job(name=name, title=title, scripts=[sql], needs="mixed")

    scale, tables, rows, values = scaled(10), scaled(150), scaled(300_000), scaled(50)
    table = "CREATE TABLE m.t{0} (id serial PRIMARY KEY, s text); CREATE INDEX ON m.t{0} (s);\n"
    truncated = [f"m.t{number}" for number in range(min(tables, _TRUNCATED_TABLES))]
    mixed = f"""DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT g id, md5(g::text)::uuid u,
        jsonb_build_object('k', g % 97, 't', md5((g + 1)::text)) j, repeat(md5((g + 2)::text), 4) s
        FROM generate_series(1, {rows}) g"""
    large = f"""DROP TABLE IF EXISTS big; CREATE TABLE big AS SELECT
        (SELECT string_agg(md5(g || ':' || h), '') FROM generate_series(1, 32768) h) v
        FROM generate_series(1, {values}) g"""
    common = [
        Job(name="load", title=f"load {15 * scale} MB", program=("pgbench", "-iq", f"-s{scale}")),
        Job(
            name="migrate",
            title=f"migrate {tables} tables",
            scripts=["DROP SCHEMA IF EXISTS m CASCADE; CREATE SCHEMA m;" + _each(table, tables)],
        ),
        _repeated(
            "truncate",
            f"truncations of {len(truncated)} tables",
            scaled(20),
            f"TRUNCATE {', '.join(truncated)};\n",
            "migrate",
        ),
        _repeated("databases", "new databases", scaled(5), "CREATE DATABASE d; DROP DATABASE d;\n"),
        _repeated(
            "inserts",
            "single inserts",
            scaled(2000),
            "INSERT INTO m.t0 (s) VALUES ('x');\n",
            "migrate",
        ),
        pgbench("connect", f"{scaled(100):,} connections", f"-nSC -t{scaled(100)}"),
        pgbench("reads", "reads, 8 clients", f"-nS -c8 -t{scaled(4000)}"),
        pgbench("writes", "writes, 16 clients", f"-nN -c16 -t{scaled(300)}"),
    ]
    other = [
        Job(name="mixed", title=f"load {rows:,} mixed rows", scripts=[mixed]),
        on_rows(
            "index",
            "a B-tree and a GIN index",
            "DROP INDEX IF EXISTS a, b; CREATE INDEX a ON t (u); CREATE INDEX b ON t USING gin (j)",
        ),
        on_rows(
            "update",
            "update a fifth of the rows",
            "UPDATE t SET u = gen_random_uuid() WHERE id % 5 = 0",
        ),
        on_rows("rewrite", "rewrite the table", "DROP INDEX IF EXISTS b; VACUUM FULL t"),
        _repeated(
            "temporary",
            "temporary tables",
            scaled(300),
            "CREATE TEMP TABLE x (i int PRIMARY KEY); INSERT INTO x VALUES (1); DROP TABLE x;\n",
        ),
        Job(name="large", title=f"{values} values of 1 MB", scripts=[large]),
        _repeated(
            "rollback",
            "tests that roll back",
            scaled(1000),
            "BEGIN; SAVEPOINT s; INSERT INTO t (id) VALUES (0); RELEASE s; ROLLBACK;\n",
            "mixed",
        ),
        _repeated("notify", "notifications", scaled(1000), "NOTIFY jobs, 'x';\n"),
        Job(
            name="template",
            title=f"{scaled(5)} copies of a database",
            scripts=["CREATE DATABASE d TEMPLATE seed; DROP DATABASE d;\n" * scaled(5)],
            prepare="CREATE DATABASE seed;\n\\connect seed\n"
            + _each("CREATE TABLE t{} (id serial PRIMARY KEY, s text);\n", _SEED_TABLES),
        ),
        Job(name="dump", title="pg_dump", program=("pg_dump", "--table=t"), needs="mixed"),
    ]
    return {COMMON: common, OTHER: other}


def _series(count: int) -> str:
    """A MySQL table expression with the numbers from 1 to at least `count` in the column `g`."""
    numbers = "JSON_TABLE(CONCAT('[0', REPEAT(',0', {}), ']'), '$[*]' COLUMNS (n FOR ORDINALITY))"
    return f"""(SELECT (high.n - 1) * 1000 + low.n AS g FROM {numbers.format((count - 1) // 1000)}
        high STRAIGHT_JOIN {numbers.format(999)} low) series WHERE g <= {count}"""


def _mysql_jobs(scaled: Callable[[int], int]) -> dict[str, list[Job]]:
    accounts, tables, rows, values = scaled(500_000), scaled(150), scaled(100_000), scaled(50)
    chance = random.Random(1)

    def clients(name: str, title: str, count: int, transactions: int, sql: str) -> Job:
        scripts = [
            "".join(sql.format(chance.randint(1, accounts)) for _ in range(transactions))
            for _ in range(count)
        ]
        return Job(name=name, title=title, scripts=scripts, needs="load")

    def on_rows(name: str, title: str, sql: str, prepare: str = "") -> Job:
        return Job(name=name, title=title, scripts=[sql], needs="mixed", prepare=prepare)

    load = f"""DROP TABLE IF EXISTS accounts, history;
        CREATE TABLE history (id serial, account int, at datetime, PRIMARY KEY (id));
        CREATE TABLE accounts (id int PRIMARY KEY, balance int, filler char(100));
        INSERT INTO accounts SELECT g, 0, '' FROM {_series(accounts)}"""
    columns = "(id int AUTO_INCREMENT PRIMARY KEY, s varchar(100))"
    table = f"CREATE TABLE m.t{{0}} {columns}; CREATE INDEX s ON m.t{{0}} (s);\n"
    truncated = min(tables, _TRUNCATED_TABLES)
    read = "SELECT balance FROM accounts WHERE id = {0};\n"
    write = f"""BEGIN; UPDATE accounts SET balance = balance + 1 WHERE id = {{0}}; {read}
        INSERT INTO history (account, at) VALUES ({{0}}, NOW()); COMMIT;\n"""
    mixed = f"""DROP TABLE IF EXISTS t;
        CREATE TABLE t (id int PRIMARY KEY, u binary(16), j json, s varchar(200));
        INSERT INTO t SELECT g, UNHEX(MD5(g)), JSON_OBJECT('k', g % 97, 't', MD5(g + 1)),
        REPEAT(MD5(g + 2), 4) FROM {_series(rows)}"""
    large = f"""DROP TABLE IF EXISTS big; CREATE TABLE big (id int PRIMARY KEY, v longblob);
        INSERT INTO big SELECT g, REPEAT(RANDOM_BYTES(1024), 1024) FROM {_series(values)}"""
    common = [
        Job(name="load", title=f"load {accounts:,} rows", scripts=[load]),
        Job(
            name="migrate",
            title=f"migrate {tables} tables",
            scripts=["DROP DATABASE IF EXISTS m; CREATE DATABASE m;" + _each(table, tables)],
        ),
        _repeated(
            "truncate",
            f"truncations of {truncated} tables",
            scaled(10),
            _each("TRUNCATE m.t{};\n", truncated),
            "migrate",
        ),
        _repeated(
            "databases", "new databases", scaled(50), "CREATE DATABASE d; DROP DATABASE d;\n"
        ),
        _repeated(
            "inserts",
            "single inserts",
            scaled(2000),
            "INSERT INTO m.t0 (s) VALUES ('x');\n",
            "migrate",
        ),
        clients("connect", f"{scaled(300):,} connections", 1, scaled(300), f"connect;\n{read}"),
        clients("reads", "reads, 8 clients", 8, scaled(4000), read),
        clients("writes", "writes, 16 clients", 16, scaled(300), write),
    ]
    other = [
        Job(name="mixed", title=f"load {rows:,} mixed rows", scripts=[mixed]),
        on_rows(
            "index",
            "a B-tree and a functional index",
            "CREATE INDEX a ON t (u); CREATE INDEX b ON t ((CAST(j->>'$.t' AS CHAR(32))));"
            "DROP INDEX a ON t; DROP INDEX b ON t",
        ),
        on_rows(
            "update",
            "update a fifth of the rows",
            "UPDATE t SET u = RANDOM_BYTES(16) WHERE id % 5 = 0",
            prepare="CREATE INDEX u ON t (u)",
        ),
        on_rows("rewrite", "rewrite the table", "ALTER TABLE t FORCE"),
        _repeated(
            "temporary",
            "temporary tables",
            scaled(300),
            "CREATE TEMPORARY TABLE x (i int KEY); INSERT INTO x VALUES (1); DROP TABLE x;\n",
        ),
        Job(name="large", title=f"{values} values of 1 MB", scripts=[large]),
        _repeated(
            "rollback",
            "tests that roll back",
            scaled(1000),
            "BEGIN; SAVEPOINT s; INSERT INTO t (id) VALUES (0); RELEASE SAVEPOINT s; ROLLBACK;\n",
            "mixed",
        ),
        Job(
            name="dump",
            title="mysqldump",
            program=(
                "mysqldump",
                "--single-transaction",
                "--set-gtid-purged=OFF",
                "--no-tablespaces",
                "boreal",
                "t",
            ),
            needs="mixed",
        ),
    ]
    return {COMMON: common, OTHER: other}
