"""Finds the tables to which green may apply a change of blue's with another result.

A row event has the stored values, so a table is exact unless green computes some of them again,
or has other cascades. DDL is repeated from its text, so a switchover allows none once its
comparison has begun.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from pymysql.converters import escape_str

from boreal.comparison.server import Pair, Server, Table
from boreal.comparison.table import catch_up
from boreal.engines.mysql import exactness
from boreal.engines.mysql.compared_server import USERS_TABLES
from boreal.engines.mysql.exactness import CASCADES, EVICTS_TABLES, GENERATING_TABLES, Inexact
from boreal.engines.mysql.schema_changes import ALTER_COUNT, DEFINITIONS, digest

# ruff: noqa: S608 - the queries are composed of constants and quoted values

_SCHEMA: Final = (
    f"SELECT table_schema, table_name, create_time FROM {USERS_TABLES}",
    "SHOW GLOBAL STATUS LIKE 'Com_rename_table'",  # it cannot rename a temporary table
    # A restart resets the counters, and the update times.
    """SELECT UNIX_TIMESTAMP() - variable_value FROM performance_schema.global_status
    WHERE variable_name = 'Uptime'""",
)
_WRITES: Final = """SELECT update_time,
    IF(IFNULL(update_time >= NOW() - INTERVAL 1 SECOND, {evicts}), @@global.gtid_executed, '')
    FROM information_schema.tables WHERE table_schema = {schema} AND table_name = {name}"""
"""A query whose result changes when a table is written to.

It reads `update_time`. Where the next write might not change that, any commit counts as a write.
"""


async def schema_version(blue: Server) -> str:
    """Digests of blue's table definitions, DDL counters and start time, for `has_changed`."""
    parts = (_SCHEMA, [ALTER_COUNT], DEFINITIONS)
    return " ".join([await _digest(blue, queries) for queries in parts])


async def has_changed(blue: Server, version: str) -> bool:
    """Whether blue has restarted, or created, altered, renamed or dropped a table, since `version`.

    Temporary tables do not count.
    """
    schema, alter_count, definitions = version.split(" ")
    if await _digest(blue, _SCHEMA) != schema:
        return True
    return (
        await _digest(blue, [ALTER_COUNT]) != alter_count
        and await _digest(blue, DEFINITIONS) != definitions
    )


async def _digest(blue: Server, queries: Iterable[str]) -> str:
    return digest([await blue.rows(query) for query in queries])


async def inexact_tables(pair: Pair, tables: Collection[Table]) -> dict[Table, str]:
    """Find the tables with generated values, filtered changes, or other cascades on green.

    Each maps to a query whose result changes when blue writes to it; empty if there is none.
    """
    blue, green = pair.source, pair.replica
    await catch_up(pair)  # green may lack blue's latest DDL
    generating = await blue.rows(GENERATING_TABLES) + await green.rows(GENERATING_TABLES)
    cascades = await blue.rows(CASCADES), await green.rows(CASCADES)
    ((evicts,),) = await blue.rows(EVICTS_TABLES)
    return {
        Table(schema, name): ""
        if reason is Inexact.OTHER_CASCADES  # green may change it without any write on blue
        else _WRITES.format(evicts=evicts, schema=escape_str(schema), name=escape_str(name))
        for (schema, name), reason in exactness.inexact_tables(
            tables, generating, *cascades
        ).items()
    }
