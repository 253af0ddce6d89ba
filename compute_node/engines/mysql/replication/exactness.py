"""Finds the tables to which green may apply a change of blue's with another result.

A row event has the stored values, so a table is exact unless green computes some of them again,
or has other cascades. DDL is repeated from its text, so a switchover allows none once its
comparison has begun.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from typing import Final

from pymysql.converters import escape_str

from boreal.comparison.server import Pair, Server, Table
from boreal.engines.mysql.compared_server import USERS_TABLES

# ruff: noqa: S608 - the queries are composed of constants and quoted values

_SCHEMA: Final = (
    f"SELECT table_schema, table_name, create_time FROM {USERS_TABLES} ORDER BY 1, 2",
    # The times have whole seconds.
    "SHOW GLOBAL STATUS WHERE variable_name IN ('Com_alter_table', 'Com_rename_table')",
    # A restart resets those counters, and the update times.
    """SELECT UNIX_TIMESTAMP() - variable_value FROM performance_schema.global_status
    WHERE variable_name = 'Uptime'""",
)
_GENERATED: Final = """SELECT DISTINCT table_schema, table_name FROM information_schema.columns
    WHERE extra LIKE '%STORED GENERATED%'"""
_CASCADES: Final = """SELECT constraint_schema, table_name, referenced_table_name, update_rule,
        delete_rule, column_name, referenced_table_schema, referenced_column_name
    FROM information_schema.referential_constraints JOIN information_schema.key_column_usage
        USING (constraint_schema, constraint_name, table_name, referenced_table_name)
    WHERE update_rule IN ('CASCADE', 'SET NULL') OR delete_rule IN ('CASCADE', 'SET NULL')"""
"""The binlog lacks the changes that these make."""
_EVICTS: Final = "SELECT COUNT(*) >= @@table_definition_cache FROM information_schema.innodb_tables"
"""InnoDB forgets a table's update_time when it evicts the table from its dictionary cache."""
_WRITES: Final = """SELECT update_time,
    IF(IFNULL(update_time >= NOW() - INTERVAL 1 SECOND, {evicts}), @@global.gtid_executed, '')
    FROM information_schema.tables WHERE table_schema = {schema} AND table_name = {name}"""
"""Where the time might not change with the next write, any commit counts as one."""


async def schema_version(blue: Server) -> str:
    """A value that changes if a table is created, altered, renamed or dropped, or at a restart."""
    results = [await blue.rows(query) for query in _SCHEMA]
    return hashlib.sha256(str(results).encode()).hexdigest()


async def inexact_tables(pair: Pair, tables: Collection[Table]) -> dict[Table, str]:
    """See `ComparedEngine.inexact_tables`."""
    rows = await pair.source.rows(_GENERATED) + await pair.replica.rows(_GENERATED)
    ((evicts,),) = await pair.source.rows(_EVICTS)
    generating = {
        table: _WRITES.format(
            evicts=evicts, schema=escape_str(table.database), name=escape_str(table.name)
        )
        for table in map(Table._make, rows)
        if table in tables
    }
    unshared = {*await pair.source.rows(_CASCADES)} ^ {*await pair.replica.rows(_CASCADES)}
    return generating | {table: "" for row in unshared if (table := Table(*row[:2])) in tables}
