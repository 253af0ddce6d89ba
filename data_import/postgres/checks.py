"""Checks one source database for objects that a new cluster cannot have."""

from __future__ import annotations

from collections.abc import Iterator

from boreal.engines.postgres import stemming
from boreal.engines.postgres.relations import RELATIONS, USER_SCHEMA
from boreal.errors import BadUsage
from data_import.postgres.capabilities import Capabilities
from data_import.postgres.server import Session, column, run
from data_import.source import Finding, left_behind, note, refused

# ruff: noqa: S608 - the queries are composed of constants

FIRST_USER_OID = 16384
"""The lowest OID of users' objects (FirstNormalObjectId, access/transam.h)."""
THIS_DATABASE = "(select oid from pg_database where datname = current_database())"


def relations(condition: str) -> str:
    """A query for the names of users' relations that meet a condition on pg_class r."""
    return f"select name from ({RELATIONS}) r where {condition} order by 1"


def user_objects(catalog: str, condition: str = "true") -> str:
    """A query for users' objects in a catalog, except those of extensions."""
    return f"""
    select pg_describe_object(tableoid, oid, 0) from {catalog} o
    where oid >= {FIRST_USER_OID} and {condition} and not exists (
      select from pg_depend where classid = o.tableoid and objid = o.oid and deptype in ('e', 'i'))
    """


EXTENSION_TABLES = """
select c.oid::regclass::text from pg_class c
join pg_depend on (classid, objid, deptype) = (c.tableoid, c.oid, 'e')
join pg_extension e on e.oid = refobjid
where relkind in ('r', 'p', 'S') and c.oid <> all (coalesce(extconfig, '{}')) order by 1
"""
"""A query for extensions' tables and sequences whose contents are not marked as users' data."""
_DETACH = "run ALTER EXTENSION ... DROP TABLE (or SEQUENCE) on the source"
NEED_SUPERUSER = (
    user_objects(
        "pg_proc",
        "prokind <> 'a' and pronamespace <> 'pg_catalog'::regnamespace and (proleakproof"
        " or prolang in (select oid from pg_language where not lanpltrusted))",
    ),
    user_objects("pg_cast", "castmethod = 'b'"),
    *map(user_objects, ("pg_opfamily", "pg_am", "pg_language", "pg_foreign_data_wrapper")),
    *map(user_objects, ("pg_ts_parser", "pg_ts_template")),
)
SYSTEM_PRIVILEGES = " union all ".join(
    f"""
    select pg_describe_object(o.tableoid, o.oid, 0) from {catalog} o
    join pg_namespace n on n.oid = {prefix}namespace
    left join pg_init_privs on objoid = o.oid and classoid = o.tableoid and objsubid = 0
    where {prefix}acl is distinct from initprivs and (nspname = 'pg_catalog' or exists (
      select from pg_depend where classid = o.tableoid and objid = o.oid and deptype = 'e'))
    """
    for catalog, prefix in (("pg_proc", "pro"), ("pg_class", "rel"))
)
_CHECKS = (
    (
        refused("objects that only a superuser can create; drop them, or move them by hand"),
        " union all ".join(NEED_SUPERUSER),
    ),
    (
        refused("the source's user cannot read these; grant it SELECT, and USAGE on their schemas"),
        relations(
            "relkind in ('r', 'p', 'S') and not (has_table_privilege(oid, 'select')"
            " and has_schema_privilege(relnamespace, 'usage'))"
        ),
    ),
    (
        refused("row security hides rows from the source's user; use a role with BYPASSRLS"),
        relations("relkind = 'r' and row_security_active(oid)"),
    ),
    (
        left_behind("tablespaces; their tables and indexes are copied into the volume"),
        (
            "select spcname from pg_tablespace where oid in (select reltablespace from pg_class)"
            " and spcname <> 'pg_global'"
        ),
    ),
    (
        left_behind("the rows of materialized views, which are computed again after the copy"),
        relations("relkind = 'm' and relispopulated"),
    ),
    (
        left_behind(f"changes to extensions' own tables; for one that you added, {_DETACH}"),
        EXTENSION_TABLES,
    ),
    (
        left_behind("invalid indexes"),
        relations(
            "relkind = 'i' and oid in (select indexrelid from pg_index where not indisvalid)"
        ),
    ),
    (
        left_behind("publications, subscriptions and logical replication slots"),
        (
            "select 'publication ' || pubname from pg_publication union all"
            f" select 'subscription ' || subname from pg_subscription "
            f"where subdbid = {THIS_DATABASE}"
            " union all select 'slot ' || slot_name from pg_replication_slots"
            " where database = current_database()"
        ),
    ),
    (
        left_behind("prepared transactions that are not committed before the import ends"),
        "select gid from pg_prepared_xacts where database = current_database()",
    ),
    (
        left_behind("functions that were added to pg_catalog"),
        user_objects("pg_proc", "pronamespace = 'pg_catalog'::regnamespace"),
    ),
    (
        left_behind("security labels"),
        "select pg_describe_object(classoid, objoid, objsubid) from pg_seclabel",
    ),
    (
        left_behind("changed privileges on objects of the system or of extensions"),
        SYSTEM_PRIVILEGES,
    ),
    (
        left_behind("the options of user mappings that the source's user cannot read"),
        "select format('%s at %s', usename, srvname) from pg_user_mappings where umoptions is null",
    ),
    (
        note("foreign tables are defined again, and their rows stay where they are"),
        relations("relkind = 'f'"),
    ),
)
NO_MAINTAIN = "the privilege MAINTAIN, which PostgreSQL 16 lacks"
_MAINTAIN = (
    left_behind(NO_MAINTAIN),
    relations(
        "exists (select from aclexplode(relacl)"
        " where privilege_type = 'MAINTAIN' and grantee <> relowner)"
    ),
)
_VIRTUAL = (
    refused("virtual generated columns; make them STORED, or use --engine-version 18"),
    relations("oid in (select attrelid from pg_attribute where attgenerated = 'v')"),
)
_STEMMED = (
    note(f"{stemming.CAUSE}; after the import, compute these columns again from their text"),
    stemming.COLUMNS,
)
_COLLATIONS = f"""
select collname, collprovider::text, collcollate::text, collctype::text
from pg_collation c join pg_namespace n on n.oid = collnamespace
where collprovider <> 'd' and (({USER_SCHEMA}) or c.oid in (
  select refobjid from pg_depend
  where refclassid = 'pg_collation'::regclass and objid >= {FIRST_USER_OID}
  union select attcollation from pg_attribute where attrelid >= {FIRST_USER_OID}))
and collname not in ('C', 'POSIX', 'ucs_basic')
"""


def matching(source: Session, *checks: tuple[Finding, str]) -> Iterator[Finding]:
    """Run the query of each (finding, query) pair on the source. If it returns object names, yield
    the finding with those names.
    """
    for finding, query in checks:
        if names := column(source, query):
            yield Finding(severity=finding.severity, text=finding.text, objects=tuple(names))


def check_extension_tables(source: Session, target: Session) -> None:
    """Raise BadUsage if the source has an extension's table that CREATE EXTENSION did not create
    here.

    pg_dump leaves such tables out too, so they would be lost.
    """
    ours = set(column(target, EXTENSION_TABLES)) | set(column(target, relations("true")))
    if lacking := [name for name in column(source, EXTENSION_TABLES) if name not in ours]:
        text = "these belong to an extension that does not create them here, and would be lost"
        raise BadUsage(f"{note(text, lacking)}. Before you import again, {_DETACH}")


def check_contents(source: Session, capabilities: Capabilities) -> Iterator[Finding]:
    """Yield the findings about objects of the session's database that the new cluster cannot
    have.
    """
    yield from matching(source, *_CHECKS)
    if not capabilities.major.has_virtual_columns:
        yield from matching(source, _VIRTUAL)
    if not capabilities.major.has_maintain:
        yield from matching(source, _MAINTAIN)
    majors = source.info.server_version // 10_000, capabilities.major.number
    if stemming.has_changed(*sorted(majors)):
        yield from matching(source, _STEMMED)
    installed = column(source, "select extname from pg_extension order by 1")
    if lacking := [name for name in installed if name not in capabilities.extensions]:
        yield refused(
            "extensions that the instances lack, or that need a superuser; drop them, or run a "
            "PostgreSQL that has them (`boreal up --postgres`, or another image)",
            lacking,
        )
    if lacking := [
        name
        for name, provider, *locales in run(source, _COLLATIONS)
        if not (provider == "i" and capabilities.icu)
        and not (provider == "b" and capabilities.major.has_builtin_locales)
        and not (provider == "c" and all(map(capabilities.has_locale, locales)))
    ]:
        yield refused(
            "collations that the instances lack; install the locale, or run a PostgreSQL with ICU "
            "(--engine-version 17 or 18)",
            lacking,
        )
