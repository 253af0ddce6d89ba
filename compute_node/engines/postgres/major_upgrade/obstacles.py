"""Queries for the objects that stand in the way of a major upgrade, each with its remedy. Pure.

They cover what the schema's `trial_restore` cannot show: what pg_upgrade refuses by itself
(src/bin/pg_upgrade/check.c), and what it would silently lose or change.
"""

from __future__ import annotations

from typing import Final

from boreal.engines.majors import Major
from compute_node.engines.postgres.server.conversion_sql import FIRST_USER_OID

# ruff: noqa: S608 - the queries are composed of constants

_MAX_ORIGINS: Final = 10
"""The most replication origin positions with which a server with default settings starts."""
_UNRESTORABLE_NAMES: Final = r"""
    select datname::text from pg_database where datname ~ '[\n\r]'
    or datname ~ '[^ -~]' and pg_encoding_to_char(encoding) not in ('UTF8', 'SQL_ASCII')"""
"""The query for the databases whose names pg_dump cannot handle.

It refuses line breaks, and takes a database's name to be in that database's encoding.
"""

IN_CLUSTER: Final = {
    "select gid from pg_prepared_xacts": "commit or roll back the prepared transactions",
    "select slot_name::text from pg_replication_slots where slot_type = 'logical'": (
        "drop the logical replication slots"
    ),
    "select subname::text from pg_subscription": "drop the subscriptions",
    "select datname::text from pg_database where not datallowconn and datname <> 'template0'": (
        "allow connections to the databases"
    ),
    "select datname::text from pg_database where datconnlimit = -2": "drop the invalid databases",
    _UNRESTORABLE_NAMES: "rename these databases, with printable ASCII characters only",
    f"select external_id from pg_replication_origin_status offset {_MAX_ORIGINS}": (
        f"{_MAX_ORIGINS} replication origins are kept; note the positions of these, and drop them"
    ),
    "select left(roname, 60) from pg_replication_origin where octet_length(roname) > 512": (
        "drop the replication origins whose names have over 512 bytes"
    ),
}

_UNSTABLE_COLUMNS: Final = f"""
    with recursive container (part, whole) as (
      select typbasetype, oid from pg_type where typtype = 'd'
      union all select typelem, oid from pg_type where typelem <> 0
      union all select rngsubtype, unnest(array[rngtypid, rngmultitypid]) from pg_range
      union all select atttypid, reltype from pg_attribute join pg_class c on c.oid = attrelid
        where attnum > 0 and reltype >= {FIRST_USER_OID}
    ), unstable as (
      select oid from pg_type where oid < {FIRST_USER_OID} and (typtype = 'c'
        or typname ~ '^reg' and typname not in ('regclass', 'regrole', 'regtype'))
      union select whole from container join unstable on part = oid)
    select format('%s.%I', attrelid::regclass, attname)
    from pg_attribute join pg_class c on c.oid = attrelid
    where c.oid >= {FIRST_USER_OID} and relkind in ('r', 'm', 'i') and relpersistence <> 't'
      and atttypid in (table unstable)"""
"""The query for the columns whose values hold OIDs that an upgrade changes."""
_UNFINISHED_UNIQUE_INDEXES: Final = """
    select indexrelid::regclass::text from pg_index join pg_class c on c.oid = indexrelid
    where relkind = 'i' and indisunique and indisready and not indisvalid"""
"""The query for invalid unique indexes, which reject duplicates but which pg_upgrade leaves out."""
_DETACHING: Final = "select inhrelid::regclass::text from pg_inherits where inhdetachpending"
"""The query for partitions whose detach is pending, which pg_upgrade would attach again."""
_NULLABLE_CHILDREN: Final = """
    select format('%s.%I', inhrelid::regclass, attname) from pg_inherits, lateral (
      select attname from pg_attribute where attrelid = inhparent and attnotnull
      except select attname from pg_attribute where attrelid = inhrelid and attnotnull) nullable"""
_CASE_FOLDED_INDEXES: Final = """
    select distinct indexrelid::regclass::text
    from pg_index join pg_opclass c on c.oid = any (indclass), pg_database
    where datname = current_database() and datlocprovider <> 'c'
      and (opcname ~ '_trgm_ops$' or opcintype = 'tsvector'::regtype and indexprs is not null)"""
"""The query for the indexes that depend on case folding.

From version 18, PostgreSQL folds case with the database's locale provider, not with libc (see its
release notes).
"""

_IN_DATABASE: Final = {
    _UNSTABLE_COLUMNS: "change these columns of reg* types or of catalogs' row types to text",
    _UNFINISHED_UNIQUE_INDEXES: "REINDEX or drop the invalid unique indexes",
    _DETACHING: "run ALTER TABLE ... DETACH PARTITION ... FINALIZE for",
}
_INTRODUCED_BY: Final = {
    18: {
        _NULLABLE_CHILDREN: "SET NOT NULL on these columns, as in their parent tables",
        _CASE_FOLDED_INDEXES: (
            "18 folds case differently, so drop these indexes and create them after the upgrade"
        ),
    },
}


def in_database(former: Major, target: Major) -> dict[str, str]:
    """Return the obstacle queries to run in each database, each with the remedy for what it
    finds.
    """
    queries = dict(_IN_DATABASE)
    for number in range(former.number + 1, target.number + 1):
        queries |= _INTRODUCED_BY.get(number, {})
    return queries
