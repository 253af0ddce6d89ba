"""The queries that find what logical replication would miss."""

from __future__ import annotations

from typing import Final

from boreal.engines.postgres.relations import HAS_KEY, RELATIONS, USER_SCHEMA
from compute_node.config import ADMIN
from compute_node.engines.blue_green import NAME
from compute_node.engines.postgres.server.conversion_sql import FIRST_USER_OID

# ruff: noqa: S608 - the queries are composed of constants

ALL_RELATIONS: Final = f"""(select c.*, format('%I.%I', nspname, relname) as name
  from pg_class c join pg_namespace n on n.oid = relnamespace where {USER_SCHEMA}) r"""
"""What follows FROM. It includes all relations of extensions."""
_TABLES: Final = f"({RELATIONS}) r where relkind = 'r' and relpersistence = 'p'"
_INCOMPARABLE: Final = """with recursive parts (type) as (
    select t.oid from pg_type t where typrelid = r.oid
    union select part from parts join pg_type t on t.oid = type, lateral (
      select typbasetype where typtype = 'd' union all select typelem where typcategory = 'A'
      union all select atttypid from pg_attribute where attrelid = typrelid and attnum > 0
    ) p (part))
  select from parts join pg_type t on t.oid = type where typtype = 'b' and typcategory <> 'A'
  and not exists (select from pg_opclass join pg_am a on a.oid = opcmethod
    where opcdefault and amname in ('btree', 'hash') and (opcintype = type or opcintype in (
      select casttarget from pg_cast
      where (castsource, castmethod, castcontext) = (type, 'b', 'i'))))"""
"""The types in a row that have no equality, such as json. Green could not find such a row."""
HAS_IDENTITY: Final = f"""({HAS_KEY} or relreplident = 'f' and not exists ({_INCOMPARABLE})
  and not exists (select from pg_attribute where attrelid = r.oid and attgenerated <> ''))"""
"""Without a replica identity, UPDATE and DELETE of a published table fail."""
PUBLISHED: Final = (
    f"{ALL_RELATIONS} where relkind = 'r' and relpersistence = 'p' and {HAS_IDENTITY}"
)
"""An extension's table without an identity is not replicated. A switchover fails if it differs."""
FILLED_UNLOGGED: Final = f"""select name from {ALL_RELATIONS}
  where case when relkind = 'r' and relpersistence = 'u' then pg_relation_size(oid) > 0 end"""

UNSUPPORTED: Final = {
    f"select name from {_TABLES} and not {HAS_IDENTITY}": (
        "give these tables a primary key, or REPLICA IDENTITY FULL if their columns can be compared"
    ),
    f"select name from {_TABLES} and relforcerowsecurity": (
        "logical replication cannot write to tables with FORCE ROW LEVEL SECURITY"
    ),
    f"""select name from {_TABLES} and exists (
      select from pg_trigger where tgrelid = r.oid and tgenabled in ('A', 'R'))""": (
        "ALWAYS or REPLICA triggers would fire again on green, for these tables"
    ),
}
"""For each database: a query for names, and what is wrong with those."""
BLOCKERS: Final = {
    "select gid from pg_prepared_xacts": "commit or roll back the prepared transactions",
    f"""select slot_name::text from pg_replication_slots
      where slot_type = 'logical' and not starts_with(slot_name, '{NAME}')""": (
        "drop the logical replication slots, which green would not have"
    ),
    "select subname::text from pg_subscription": "drop the subscriptions",
    """select distinct backend_type from pg_stat_activity where datid is not null and backend_type
      !~ '^(client backend|walsender|auto(vacuum|prewarm)|parallel|logical repl|boreal)'""": (
        "stop the background workers, which could write after the clients have ended"
    ),
    "select datname::text from pg_database where not datallowconn and datname <> 'template0'": (
        "allow connections to the databases"
    ),
}
"""Likewise for the whole cluster. These keep a switchover from beginning until they are gone."""

_TEMPORARY: Final = "(select oid from pg_namespace where nspname ~ '^pg_(toast_)?temp_')"
_OF_SCHEMAS: Final = {
    "pg_namespace": "oid",
    "pg_type": "typnamespace",
    "pg_proc": "pronamespace",
    "pg_constraint": "connamespace",
    "pg_operator": "oprnamespace",
    "pg_collation": "collnamespace",
    "pg_statistic_ext": "stxnamespace",
}
_OF_RELATIONS: Final = {
    "pg_attribute": "attrelid",
    "pg_attrdef": "adrelid",
    "pg_index": "indrelid",
    "pg_trigger": "tgrelid",
    "pg_rewrite": "ev_class",
    "pg_policy": "polrelid",
    "pg_sequence": "seqrelid",
    "pg_inherits": "inhrelid",
}
_OTHERS: Final = (
    *("pg_enum", "pg_cast", "pg_extension", "pg_default_acl", "pg_description", "pg_language"),
    *("pg_event_trigger", "pg_publication", "pg_publication_rel", "pg_publication_namespace"),
    *("pg_foreign_data_wrapper", "pg_foreign_server", "pg_foreign_table", "pg_user_mapping"),
    *("pg_ts_config", "pg_ts_config_map", "pg_ts_dict", "pg_opclass", "pg_conversion"),
)
_LASTING: Final = f"from pg_class where oid >= {FIRST_USER_OID} and relpersistence <> 't'"
_CLASSES: Final = f"""select hashtextextended(row(oid, relname, relnamespace, relowner, relacl,
  reloptions, relrowsecurity, relforcerowsecurity, relreplident, relpersistence)::text, 0)
  {_LASTING} and relkind <> 't' and relnamespace <> 'pg_toast'::regnamespace"""
"""Not by xmin: TRUNCATE and VACUUM FULL change these rows too."""


def versions_of(table: str, condition: str = "true") -> str:
    """A query for a number for each row, which changes when the row does."""
    return f"select hashtextextended(xmin::text, 0) from {table} where {condition}"


def fingerprint(*queries: str) -> str:
    """A query for one text, which changes with the rows of these queries."""
    return (
        f"select count(*) || ':' || coalesce(sum(n), 0) from ({' union all '.join(queries)}) r (n)"
    )


SCHEMA: Final = fingerprint(
    _CLASSES,
    *(versions_of(table, f"{by} not in {_TEMPORARY}") for table, by in _OF_SCHEMAS.items()),
    *(
        versions_of(table, f"{by} in (select oid {_LASTING})")
        for table, by in _OF_RELATIONS.items()
    ),
    *map(versions_of, _OTHERS),
)
LARGE_OBJECTS: Final = fingerprint(*map(versions_of, ("pg_largeobject_metadata", "pg_largeobject")))
MATERIALIZED_VIEWS: Final = (
    f"select name from ({RELATIONS}) r where relkind = 'm' and relispopulated"
)
SHARED: Final = {
    "a role or its password": fingerprint(
        versions_of("pg_authid", f"rolname <> '{NAME}'"),
        versions_of("pg_auth_members", f"member is distinct from to_regrole('{NAME}')"),
        versions_of("pg_parameter_acl"),
    ),
    "a database, or the settings of a database or role": fingerprint(
        versions_of("pg_database"),
        versions_of("pg_db_role_setting", f"setrole <> '{ADMIN}'::regrole"),
    ),
}
"""The fingerprints of the shared catalogs, by what a change of each means."""
