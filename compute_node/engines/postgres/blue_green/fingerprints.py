"""Queries for values that change with whatever logical replication does not carry. Pure.

Catalogs are hashed by the definitions in them, since maintenance writes new versions of their rows
too. Left out is all that VACUUM, CLUSTER, REINDEX, ANALYZE and TRUNCATE change, and every temporary
object. The queries read only catalogs, so they wait for no lock on a table.

The values are stored. A change to a query needs a new `record.FORMAT`.
"""

from __future__ import annotations

from typing import Final

from boreal.engines.quoting import literal
from compute_node.config import ADMIN
from compute_node.engines.blue_green import NAME
from compute_node.engines.postgres.server.conversion_sql import FIRST_USER_OID

# ruff: noqa: S608 - the queries are composed of constants and quoted values

_SKIPPED: Final = """with recursive temporary (class, object) as (
    select tableoid, oid from pg_namespace where nspname ~ '^pg_(toast_)?temp_'
    union select classid, objid from pg_depend
    join temporary on (refclassid, refobjid) = (class, object)
  ), skipped as (
    table temporary union all select tableoid, oid from pg_class where relkind in ('i', 't'))"""
"""A WITH clause for the objects that the schema's fingerprint skips.

These are temporary objects, TOAST tables, and indexes, which `_INDEXES` covers.
"""
_OBJECTS: Final = (
    *("pg_namespace", "pg_type", "pg_proc", "pg_operator", "pg_collation", "pg_statistic_ext"),
    *("pg_attrdef", "pg_rewrite", "pg_policy", "pg_cast", "pg_extension", "pg_default_acl"),
    *("pg_event_trigger", "pg_publication", "pg_publication_rel", "pg_publication_namespace"),
    *("pg_foreign_data_wrapper", "pg_foreign_server", "pg_user_mapping", "pg_language"),
    *("pg_ts_config", "pg_ts_dict", "pg_opclass", "pg_conversion"),
)
_PARTS: Final = {
    "pg_sequence": "'pg_class'::regclass, seqrelid",
    "pg_inherits": "'pg_class'::regclass, inhrelid",
    "pg_foreign_table": "'pg_class'::regclass, ftrelid",
    "pg_enum": "'pg_type'::regclass, enumtypid",
    "pg_aggregate": "'pg_proc'::regclass, aggfnoid",
    "pg_ts_config_map": "'pg_ts_config'::regclass, mapcfg",
    "pg_description": "classoid, objoid",
}
"""The catalogs whose rows describe an object of another catalog, each with SQL for that object's
catalog and OID.
"""
_RELATION: Final = """row(oid, relname, relnamespace, relowner, relacl, reloptions, reloftype,
  relam, relrowsecurity, relforcerowsecurity, relreplident, relpersistence, relpartbound)"""
_COLUMN: Final = """row(attrelid, attnum, attname, atttypid, atttypmod, attcollation, attnotnull,
  attidentity, attgenerated, attislocal, attstorage, attcompression, attstattarget, attacl,
  attoptions, attfdwoptions,
  case when ({}::jsonb -> attrelid::text @> to_jsonb(attnum)) is not true then xmin end)"""
"""The fields of a pg_attribute row that go into the schema's fingerprint.

Only the xmin shows that ALTER COLUMN ... TYPE ... USING has rewritten values of the same type.

It is left out for `MISSING_VALUES`. Such a column's default gets another OID then; if it has none,
the comparison of the tables finds the difference.
"""
_INDEXES: Final = f"""select hashtextextended(row(relname, relam, reloptions, indrelid, indkey,
    indnkeyatts, indisunique, indnullsnotdistinct, indisreplident, indcollation, indclass,
    indoption, regexp_replace(row(indexprs, indpred)::text, ':location -?[0-9]+', '', 'g'),
    (select inhparent from pg_inherits where inhrelid = c.oid),
    (select description from pg_description where (objoid, classoid) = (c.oid, c.tableoid)),
    array(select row(attstattarget, attoptions) from pg_attribute where attrelid = c.oid
      order by attnum))::text, 0)
  from pg_index join pg_class c on c.oid = indexrelid
  where c.oid >= {FIRST_USER_OID} and relkind = 'i' and indisvalid and relpersistence <> 't'
  and relnamespace <> 'pg_toast'::regnamespace"""
"""A query for a hash of each valid index's definition, without its OID.

REINDEX CONCURRENTLY builds an invalid copy, which then replaces the index under another OID.
"""

MISSING_VALUES: Final = """select coalesce(jsonb_object_agg(attrelid, numbers), '{}')::text from (
  select attrelid, array_agg(attnum) from pg_attribute where atthasmissing group by 1
  ) c (attrelid, numbers)"""
"""The columns that were added with a default which older rows do not store, as JSON.

VACUUM FULL and CLUSTER store it in those rows, and update the column in pg_attribute.
"""


def fingerprint(*queries: str) -> str:
    """Return a query for the row count and the sum of the hashes that `queries` yield, as
    one text.
    """
    return (
        f"select count(*) || ':' || coalesce(sum(n), 0) from ({' union all '.join(queries)}) r (n)"
    )


def versions_of(table: str, condition: str = "true") -> str:
    """Return a query for a hash of each matching row's xmin, which changes when the row
    is written.
    """
    return f"select hashtextextended(xmin::text, 0) from {table} where {condition}"


def schema(missing_values: str) -> str:
    """A query for the fingerprint of a database's schema.

    `missing_values` is the result of `MISSING_VALUES` from when the fingerprint was first taken.
    """
    column = _COLUMN.format(literal(missing_values))
    return f"{_SKIPPED} " + fingerprint(
        *(_contents_of(catalog, _is_lasting()) for catalog in _OBJECTS),
        *(_contents_of(catalog, _is_lasting(whole)) for catalog, whole in _PARTS.items()),
        _contents_of("pg_constraint", _is_lasting(), "(to_jsonb(c) - 'conindid')"),
        _contents_of("pg_trigger", _is_lasting(), "(to_jsonb(c) - 'tgconstrindid')"),
        _contents_of("pg_class", f"oid >= {FIRST_USER_OID} and {_is_lasting()}", _RELATION),
        _contents_of(
            "pg_attribute",
            f"attrelid >= {FIRST_USER_OID} and attnum > 0 and "
            + _is_lasting("'pg_class'::regclass, attrelid"),
            column,
        ),
        _INDEXES,
    )


def _contents_of(catalog: str, condition: str = "true", value: str = "c") -> str:
    return f"select hashtextextended({value}::text, 0) from {catalog} c where {condition}"


def _is_lasting(class_and_object: str = "c.tableoid, c.oid") -> str:
    return f"not exists (select from skipped where (class, object) = ({class_and_object}))"


LARGE_OBJECTS: Final = fingerprint(*map(versions_of, ("pg_largeobject_metadata", "pg_largeobject")))
ROLES: Final = "a role or its password"
DATABASES: Final = "a database, or the settings of a database or role"
SHARED: Final = {
    ROLES: fingerprint(
        _contents_of("pg_authid", f"rolname <> '{NAME}'"),
        _contents_of("pg_auth_members", f"member is distinct from to_regrole('{NAME}')"),
        _contents_of("pg_parameter_acl"),
    ),
    DATABASES: fingerprint(
        _contents_of(
            "pg_database",
            value="row(oid, datname, datdba, datistemplate, datallowconn, datconnlimit, datacl)",
        ),
        _contents_of("pg_db_role_setting", f"setrole <> '{ADMIN}'::regrole"),
    ),
}
"""The fingerprint queries for the shared catalogs, by a description of what each one covers."""
