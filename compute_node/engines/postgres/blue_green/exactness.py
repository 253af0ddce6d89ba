"""Finds the tables in which green may store a replicated change differently from blue.

A table counts as exact only if a rule shows that it is. Any other table is compared again during
the switchover, while writes stall.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from boreal.comparison.server import Pair, Server, Table
from boreal.engines.postgres import stemming
from boreal.engines.postgres.relations import NAME_VERSIONS
from boreal.engines.quoting import literal
from compute_node.engines.blue_green import NAME
from compute_node.engines.postgres.blue_green.limits import ALL_RELATIONS
from compute_node.engines.postgres.server.conversion_sql import FIRST_USER_OID

# ruff: noqa: S608 - the queries are composed of constants and quoted names

_PUBLISHED: Final = f"""select prrelid from pg_publication_rel
  join pg_publication p on p.oid = prpubid where pubname = '{NAME}'"""
_SUBSCRIBED: Final = f"""select srrelid from pg_subscription_rel join pg_subscription s
  on s.oid = srsubid where starts_with(subname, '{NAME}') and srsubstate = 'r'"""
_COLUMNS: Final = """from pg_attribute
  left join pg_attrdef d on (adrelid, adnum) = (attrelid, attnum) and attgenerated = 's'
  where attrelid = r.oid and attnum > 0 and not attisdropped"""
_SHAPES: Final = f"""select name, oid in ({{replicated}}),
  array(select attname::text from pg_index join pg_attribute on attrelid = indrelid
    and attnum = any (indkey[:indnkeyatts - 1]) where indrelid = r.oid
    and case relreplident when 'i' then indisreplident else indisprimary end order by 1),
  array(select concat_ws(' ', current_setting('server_version_num')::int / 10000, attname,
    format_type(atttypid, atttypmod), attcollation::regcollation, pg_get_expr(adbin, adrelid))
    {_COLUMNS}),
  exists (select {_COLUMNS} and d.oid is not null),
  exists (select {_COLUMNS} and (adbin::text ~ 'COERCEVIAIO|XMLEXPR' or exists (
    select from pg_depend where (classid, objid) = ('pg_attrdef'::regclass, d.oid)
    and refclassid <> 'pg_class'::regclass and refobjid >= {FIRST_USER_OID})))
  from {ALL_RELATIONS} where relkind = 'r'"""
_DATABASES: Final = (
    "select datname::text from pg_database where datallowconn and datconnlimit <> -2 order by oid"
)
_MAJOR: Final = "select current_setting('server_version_num')::int / 10000"
_FIRING: Final = "select from pg_trigger where tgenabled in ('A', 'R') limit 1"
_WRITES: Final = """select concat_ws(' ', pg_postmaster_start_time(), pg_relation_filenode(t),
  (select stats_reset from pg_stat_database where datname = current_database()),
  case when not current_setting('track_counts')::bool then clock_timestamp() end, {counts})
  from to_regclass({name}) t"""
_UPDATES: Final = "pg_stat_get_tuples_updated(t), pg_stat_get_tuples_deleted(t)"
_ALL_WRITES: Final = f"pg_stat_get_tuples_inserted(t), {_UPDATES}"


class _Shape(NamedTuple):
    """The properties of a table that decide whether green stores its changes as blue does."""

    is_replicated: bool
    key: list[str]
    columns: list[str]
    """Each column's definition, with the major version that evaluates it."""
    generates: bool
    may_use_settings: bool
    """Whether a generated column uses an object that is not built in, or a value's text form."""


async def schema_version(blue: Server) -> str:
    """Return a value that changes when a table or a type on blue is altered or renamed.

    It detects DDL that leaves blue's definitions as they were but can make green differ. All other
    DDL ends the deployment.
    """
    databases = await blue.rows(_DATABASES)
    return str([await blue.rows(NAME_VERSIONS, database) for (database,) in databases])


async def inexact_tables(pair: Pair, tables: Collection[Table]) -> dict[Table, str]:
    """Find the tables in which green may store a change differently from blue.

    Each maps to a query whose result changes when blue writes to it; empty if there is none.

    Materialized views and large objects are exact, since a change on blue ends the deployment.
    """
    found: dict[Table, str] = {}
    for database in sorted({table.database for table in tables}):
        if await pair.replica.rows(_FIRING, database):  # a trigger can write to any table
            found |= {table: "" for table in tables if table.database == database}
            continue
        greens = await _shapes(pair.replica, database, _SUBSCRIBED)
        for table, blue in (await _shapes(pair.source, database, _PUBLISHED)).items():
            if table in tables and (counts := _inexact_writes(blue, greens.get(table))):
                found[table] = _WRITES.format(counts=counts, name=literal(table.name))
    return found


async def stemmed_tables(pair: Pair, tables: Collection[Table]) -> dict[Table, str]:
    """The tables in which green generates other stems of words than blue, each with a message."""
    ((blues,),), ((greens,),) = await pair.source.rows(_MAJOR), await pair.replica.rows(_MAJOR)
    if not stemming.has_changed(blues, greens):
        return {}
    query = f"select relation, string_agg(name, ', ') from ({stemming.GENERATED}) g group by 1"
    return {
        Table(database, name): (
            f"PostgreSQL {greens} stems some words differently from {blues}, and generates "
            f"{columns} of {name} from them. Drop that on green, and add it again after the "
            "switchover"
        )
        for database in sorted({table.database for table in tables})
        for name, columns in await pair.replica.rows(query, database)
    }


def _inexact_writes(blue: _Shape, green: _Shape | None) -> str:
    """Return an SQL expression that counts the writes to a table which green may apply differently.

    The result is empty if green applies every write exactly.
    """
    if not (green and blue.is_replicated and green.is_replicated):
        return _ALL_WRITES
    if blue.generates and (blue.may_use_settings or not {*blue.columns} <= {*green.columns}):
        return _ALL_WRITES
    # Without the same key, green may change a row that merely compares equal, as 1.0 and 1.00 do.
    return "" if blue.key and blue.key == green.key else _UPDATES


async def _shapes(server: Server, database: str, replicated: str) -> dict[Table, _Shape]:
    rows = await server.rows(_SHAPES.format(replicated=replicated), database)
    return {Table(database, name): _Shape(*shape) for name, *shape in rows}
