"""The queries that find what logical replication would miss."""

from __future__ import annotations

from typing import Final

from boreal.engines.postgres.relations import HAS_KEY, IS_DECODED, RELATIONS, USER_SCHEMA
from compute_node.engines.blue_green import NAME

# ruff: noqa: S608 - the queries are composed of constants

ALL_RELATIONS: Final = f"""(select c.*, format('%I.%I', nspname, relname) as name
  from pg_class c join pg_namespace n on n.oid = relnamespace where {USER_SCHEMA}) r"""
"""A FROM item `r` for the relations in users' schemas, including those of extensions."""
_TABLES: Final = f"({RELATIONS}) r where relkind = 'r' and {IS_DECODED}"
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
"""A query for the types in table `r` that have no equality, such as json.

Green could not find a row by comparing such values.
"""
HAS_IDENTITY: Final = f"""({HAS_KEY} or relreplident = 'f' and not exists ({_INCOMPARABLE})
  and not exists (select from pg_attribute where attrelid = r.oid and attgenerated <> ''))"""
"""The condition that table `r` has a replica identity by which green can find its rows.

Without a replica identity, UPDATE and DELETE of a published table fail.
"""
PUBLISHED: Final = f"{ALL_RELATIONS} where relkind = 'r' and {IS_DECODED} and {HAS_IDENTITY}"
"""A FROM item and a WHERE clause for the tables to publish.

An extension's table without an identity is not replicated. A switchover fails if it differs.
"""
IS_IN_PUBLICATION: Final = f"""(r.oid in (select prrelid from pg_publication_rel
  join pg_publication p on p.oid = prpubid where pubname = '{NAME}'))"""
_UNLOGGED: Final = f"{ALL_RELATIONS} where relkind = 'r' and relpersistence = 'u'"
UNPUBLISHED_UNLOGGED: Final = (
    f"select name, pg_relation_size(oid) > 0 from {_UNLOGGED} and not {IS_IN_PUBLICATION}"
)
FILLED_UNLOGGED: Final = f"""select name from {ALL_RELATIONS} where case
  when relkind = 'r' and relpersistence = 'u' and not {IS_DECODED} then pg_relation_size(oid) > 0
  end"""
"""A query for the unlogged tables that have rows which blue does not replicate."""
UNLOGGED_UNDER_OTHER_SETTING: Final = (
    f"select name from {_UNLOGGED} and {HAS_IDENTITY} and {IS_DECODED} <> {IS_IN_PUBLICATION}"
)
"""A query for the unlogged tables that were published, or left out, under another value of
rds.logically_replicate_unlogged_tables.
"""
MATERIALIZED_VIEWS: Final = (
    f"select name from ({RELATIONS}) r where relkind = 'm' and relispopulated"
)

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
"""Queries for the names of a database's tables that cannot be replicated, each with a message."""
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
"""Queries for the names of cluster-wide objects that block a switchover, each with the remedy."""
