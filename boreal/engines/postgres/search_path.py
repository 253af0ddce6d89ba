"""Finds the tables whose indexes, checks, domains or generated columns would stop logical
replication because they depend on the search path.

Replication workers have their database's search path (`extension/cutover.c`), but not a role's or a
session's. The expressions are tried on one row, since only that shows what a function needs.
"""

from __future__ import annotations

from typing import Final

from boreal.engines.postgres.compared_server import UNDEFINED_NAME, PostgresServer
from boreal.engines.postgres.database_settings import STORED_SEARCH_PATH
from boreal.engines.postgres.relations import IS_DECODED, USER_SCHEMA
from boreal.errors import EngineError, Refused

# ruff: noqa: S608 - the queries are composed of constants and of what the server has quoted

_EXPRESSIONS: Final = f"""with recursive parts (type, part) as (
    select contypid, contypid from pg_constraint where contypid <> 0
    union select t.oid, part from parts join pg_type t on type in (typbasetype, typelem)
  ), trees (catalog, object, relation, kind, tree) as (
    select tableoid, oid, conrelid, case when convalidated then 'check' else 'not valid' end, conbin
      from pg_constraint
    union all select 'pg_class'::regclass, indexrelid, indrelid, 'index', indexprs from pg_index
    union all select 'pg_class'::regclass, indexrelid, indrelid, 'index', indpred from pg_index
    union all select d.tableoid, d.oid, adrelid, 'column', adbin from pg_attrdef d
      join pg_attribute on (attrelid, attnum, attgenerated) = (adrelid, adnum, 's')
  )
  select r.oid::regclass::text, relowner::regrole::text,
    string_agg(distinct coalesce(conversion, pg_get_expr(tree, r.oid)), ', '),
    string_agg(distinct p.oid::regprocedure::text, ', ')
  from (
    select *, null as conversion from trees where tree is not null
    union all select catalog, object, attrelid, kind, null,
      format('%I::text::%s', attname, atttypid::regtype)
      from trees join pg_constraint c on (c.tableoid, c.oid) = (catalog, object)
      join parts on part = contypid join pg_attribute on atttypid = type
  ) e
  join pg_depend on (classid, objid, refclassid) = (catalog, object, 'pg_proc'::regclass)
  join pg_proc p on p.oid = refobjid and probin is null
  join pg_class r on r.oid = relation and relkind = 'r'
  join pg_namespace n on n.oid = relnamespace and {USER_SCHEMA}
  where {{}} group by 1, 2"""


async def complaints(server: PostgresServer, database: str) -> list[str]:
    """A message for each table at which logical replication into a clone of this server would fail,
    because its expressions need another search path than the database's. Needs a superuser.
    """
    found = await failures(server, database, STORED_SEARCH_PATH, IS_DECODED)
    return [f"in database {database}, replication would stop at {each}" for each in found]


async def failures(server: PostgresServer, database: str, path: str, condition: str) -> list[str]:
    """Find the tables whose expressions fail under the search path `path`, an SQL expression.

    Each message has the table's name, the error and the remedy. `condition` chooses what is tried,
    by the table's row of pg_class and the expression's `kind`.
    """
    found, first = [], f"select set_config('search_path', {path}, true)"
    tables = await server.rows(_EXPRESSIONS.format(condition), database)
    for name, owner, expressions, functions in tables:
        value = f"pg_catalog.pg_column_size(row({expressions}))::numeric"
        query = f"select 0::bigint, {value} from only {name} limit 1"
        try:
            await server.scan(database, query, role=owner, first=first)
        except (EngineError, Refused) as error:
            # Other errors prove nothing: a partial index's expression need not suit this row.
            if isinstance(error, EngineError) and error.sqlstate in UNDEFINED_NAME:
                remedy = f"use ALTER FUNCTION ... SET search_path on {functions}"
                found.append(f"{name} ({error.message}): {remedy}")
    return found
