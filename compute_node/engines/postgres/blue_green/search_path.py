"""Finds the tables whose indexes, checks or generated columns would stop green's replication.

Its workers have their database's search path (`extension/cutover.c`), but not a role's or a
session's. The expressions are tried on one row, since only that shows what a function needs.
"""

from __future__ import annotations

from typing import Final

from boreal.engines.postgres.compared_server import UNDEFINED_NAME, PostgresServer
from boreal.errors import EngineError, Refused
from compute_node.engines.postgres.blue_green.limits import ALL_RELATIONS

# ruff: noqa: S608 - the queries are composed of constants and of what the server has quoted

_EXPRESSIONS: Final = f"""select name, relowner::regrole::text,
    string_agg(distinct pg_get_expr(tree, r.oid), ', '),
    string_agg(distinct p.oid::regprocedure::text, ', ')
  from (
    select tableoid, oid, conrelid, conbin from pg_constraint
    union all select 'pg_class'::regclass, indexrelid, indrelid, indexprs from pg_index
    union all select 'pg_class'::regclass, indexrelid, indrelid, indpred from pg_index
    union all select d.tableoid, d.oid, adrelid, adbin from pg_attrdef d
      join pg_attribute on (attrelid, attnum, attgenerated) = (adrelid, adnum, 's')
  ) e (catalog, object, relation, tree)
  join pg_depend on (classid, objid, refclassid) = (catalog, object, 'pg_proc'::regclass)
  join pg_proc p on p.oid = refobjid and probin is null
  join {ALL_RELATIONS} on r.oid = relation and relkind = 'r' and relpersistence = 'p'
  where tree is not null group by 1, 2"""
_DATABASES_PATH: Final = """select set_config('search_path', coalesce(
  (select substr(setting, length('search_path=') + 1)
    from pg_db_role_setting join pg_database d on d.oid = setdatabase, unnest(setconfig) setting
    where datname = current_database() and setrole = 0 and starts_with(setting, 'search_path=')),
  (select setting from pg_file_settings where name = 'search_path' order by seqno desc limit 1),
  (select boot_val from pg_settings where name = 'search_path')), true)"""


async def complaints(server: PostgresServer, database: str) -> list[str]:
    """A message with the remedy for each such table."""
    found = []
    for name, owner, expressions, functions in await server.rows(_EXPRESSIONS, database):
        value = f"pg_catalog.pg_column_size(row({expressions}))::numeric"
        query = f"select 0::bigint, {value} from only {name} limit 1"
        try:
            await server.scan(database, query, role=owner, first=_DATABASES_PATH)
        except (EngineError, Refused) as error:
            # Other errors prove nothing: a partial index's expression need not suit this row.
            if isinstance(error, EngineError) and error.sqlstate in UNDEFINED_NAME:
                found.append(
                    f"in database {database}, replication would stop at {name} ({error.message}): "
                    f"use ALTER FUNCTION ... SET search_path on {functions}"
                )
    return found
