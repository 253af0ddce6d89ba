"""Functions in pg_catalog through which the agent reads pg_stat_statements.

They are the extension's own C functions under other names, so no database needs CREATE EXTENSION,
and users can still create and drop it. They show each role what the extension's view would.
"""

from __future__ import annotations

from typing import Final

ENTRIES: Final = "pg_catalog.boreal_statements"
INFO: Final = "pg_catalog.boreal_statements_info"

_TIMES: Final = ("total", "min", "max", "mean", "stddev")
_BLOCKS: Final = ("hit", "read", "dirtied", "written")
_COLUMNS: Final = (
    *("userid oid", "dbid oid", "toplevel bool", "queryid int8", "query text"),
    *("plans int8", *(f"{each}_plan_time float8" for each in _TIMES)),
    *("calls int8", *(f"{each}_exec_time float8" for each in _TIMES)),
    "rows int8",
    *(f"{place}_blks_{each} int8" for place in ("shared", "local") for each in _BLOCKS),
    *("temp_blks_read int8", "temp_blks_written int8"),
    *(f"{kind}_{each}_time float8" for kind in ("blk", "temp_blk") for each in ("read", "write")),
    *("wal_records int8", "wal_fpi int8", "wal_bytes numeric"),
    *("jit_functions int8", "jit_generation_time float8"),
    *(
        f"jit_{step}_{column}"
        for step in ("inlining", "optimization", "emission")
        for column in ("count int8", "time float8")
    ),
)
"""The result of pg_stat_statements_1_10 (pg_stat_statements--1.9--1.10.sql)."""


def create_functions_sql() -> str:
    """One line that creates them, unless this PostgreSQL lacks the extension."""
    outputs = ", ".join(f"out {column}" for column in _COLUMNS)
    library = "language c strict as 'pg_stat_statements'"
    return (
        # The handler is not enough for a new database: exit_on_error makes the error fatal.
        "do $$ begin if not exists (select from pg_catalog.pg_available_extensions"
        " where name = 'pg_stat_statements') then return; end if;"
        f" create or replace function {ENTRIES}(showtext bool, {outputs})"
        f" returns setof record {library}, 'pg_stat_statements_1_10';"
        f" create or replace function {INFO}(out dealloc int8, out stats_reset timestamptz)"
        f" {library}, 'pg_stat_statements_info';"
        " exception when undefined_file then null; end $$"
    )
