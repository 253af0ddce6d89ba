"""The SQL by which an import and a blue/green deployment find tables, and carry sequences over."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, LiteralString

from boreal.engines.postgres.predefined_roles import FIXED_OIDS, RDSADMIN
from boreal.engines.quoting import literal

# ruff: noqa: S608 - the queries are composed of constants and quoted names

ENABLE_LOGICAL: Final = (
    "Set rds.logical_replication=1 in the DB cluster parameter group or with `boreal settings`, "
    "then reboot the instances"
)
"""The advice, for an error message, on how a cluster gets wal_level `logical`."""
NOT_RDSADMIN: Final = f"""(datname <> 'rdsadmin' or coalesce(
  current_setting('boreal.like_aurora', true) = 'off' and datdba <> {FIXED_OIDS[RDSADMIN]},
  current_setting('rds.extensions', true) is null or to_regrole('boreal_admin') is not null))"""
"""An SQL condition on pg_database that excludes `rdsadmin` where it is the closed database of RDS,
Aurora or Boreal.
"""
USER_SCHEMA: Final = "n.nspname !~ '^pg_' and n.nspname <> 'information_schema'"
"""An SQL condition on `pg_namespace n` that excludes the system's schemas."""
RELATIONS: Final = f"""
select c.*, format('%I.%I', n.nspname, c.relname) as name, config.condition
from pg_class c join pg_namespace n on n.oid = c.relnamespace
left join (
  select unnest(extconfig) as oid, unnest(extcondition) as condition from pg_extension
) config on config.oid = c.oid
where {USER_SCHEMA} and (config.oid is not null or not exists (
  select from pg_depend where classid = 'pg_class'::regclass and objid = c.oid and deptype = 'e'))
"""
"""A query for the users' relations, and those of extensions that hold users' rows
(pg_extension_config_dump).
"""
REPLICATE_UNLOGGED: Final = "rds.logically_replicate_unlogged_tables"
IS_DECODED: Final = f"""(relpersistence = 'p' or relpersistence = 'u'
  and current_setting('{REPLICATE_UNLOGGED}', true) is not distinct from 'on')"""
"""An SQL condition on pg_class: logical decoding on this server includes the relation."""
HAS_KEY: Final = """exists (
  select from pg_index where indrelid = r.oid and indisvalid and indimmediate
  and case relreplident when 'i' then indisreplident when 'n' then false else indisprimary end
  and not exists (
    select from pg_attribute where attrelid = r.oid and attgenerated <> ''
    and (attnum = any (indkey) or relreplident = 'f')))"""
"""An SQL condition on `pg_class r`: a key identifies the table's rows for logical replication."""
STORED_COLUMNS: Final = """array(select quote_ident(attname) from pg_attribute
  where attrelid = r.oid and attnum > 0 and not attisdropped and attgenerated = ''
  order by attnum)"""
"""An SQL expression for the quoted names of the columns of `pg_class r`, without generated ones."""
NAME_VERSIONS: Final = f"""select coalesce(sum(hashtextextended(version, 0)), 0) from (
  select concat_ws(' ', t.oid, t.xmin, n.xmin, e.xmin, a.xmin) as version
  from pg_type t join pg_namespace n on n.oid = typnamespace and {USER_SCHEMA}
  left join pg_class c on c.oid = typrelid left join pg_enum e on enumtypid = t.oid
  left join pg_attribute a on attrelid = c.oid and attnum > 0
  where typtype = 'e' or relkind in ('r', 'c')) v"""
"""A query for a hash that changes when users' tables or columns are renamed or altered. A
comparison of tables holds only while it stays the same.

Changes are applied by name, so exchanging two names for a while makes a replica differ. So does
ALTER COLUMN ... TYPE ... USING. Both can leave every definition as it was. A table's row in pg_type
changes with its name, but unlike that in pg_class not with TRUNCATE. VACUUM FULL can change the
value too, so it must never decide more than that the tables are compared again.
"""
SEQUENCE_NAMES: Final = f"select name from ({RELATIONS}) r where relkind = 'S' order by 1"
SET_SEQUENCES: Final[LiteralString] = (
    "select count(setval(name::regclass, last_value, is_called))"
    " from unnest(%s::text[], %s::bigint[], %s::bool[]) s (name, last_value, is_called)"
)
_SEQUENCES_PER_QUERY: Final = 200


def sequence_queries(names: Sequence[str]) -> Iterator[str]:
    """Queries for the quoted name, `last_value` and `is_called` of each of these sequences."""
    queries = [f"select {literal(name)}, last_value, is_called from {name}" for name in names]
    for start in range(0, len(queries), _SEQUENCES_PER_QUERY):
        yield " union all ".join(queries[start : start + _SEQUENCES_PER_QUERY])
