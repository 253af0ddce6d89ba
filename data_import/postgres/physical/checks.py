"""What a physical import needs of a source, and what it changes.

The new cluster gets the source's files as they are. So whatever the instances cannot run, or only a
superuser may own, is refused. The cut-over repeats these checks.
"""

from __future__ import annotations

import os
import platform
from collections.abc import Iterator
from dataclasses import replace

from boreal.engines import POSTGRES
from boreal.engines.majors import MAJORS, Major
from boreal.engines.postgres.extensions import CONTRIB, POLICIES
from boreal.engines.postgres.predefined_roles import INITIAL_MEMBERSHIP
from boreal.engines.quoting import literal
from boreal.engines.versions import untested
from boreal.errors import BorealError, Unreachable
from data_import.postgres.capabilities import Capabilities
from data_import.postgres.checks import (
    FIRST_USER_OID,
    NEED_SUPERUSER,
    SYSTEM_PRIVILEGES,
    matching,
    relations,
    user_objects,
)
from data_import.postgres.contents import major_version
from data_import.postgres.databases import read_database
from data_import.postgres.roles import BUILT_IN, check_roles, read_roles
from data_import.postgres.server import Server, Session, column, run, value
from data_import.source import Finding, left_behind, note, refused

# ruff: noqa: S608 - the queries are composed of constants

SUPERUSER = "select rolname from pg_roles where oid = 10"
"""A query for the name of the bootstrap superuser."""
DATABASES = "select datname from pg_database where datallowconn and datconnlimit <> -2 order by 1"

_LAYOUT = {
    "max_data_alignment": 8,
    "database_block_size": 8192,
    "blocks_per_segment": 131072,
    "wal_block_size": 8192,
    "bytes_per_wal_segment": 16 * 1024 * 1024,
    "max_identifier_length": 64,
    "max_index_columns": 32,
    "max_toast_chunk_size": 1996,
    "large_object_chunk_size": 2048,
    "float8_pass_by_value": True,
}
"""The values of pg_control_init() and pg_control_system() that a source must share with
instances.
"""
_REQUIRED = (
    ("not pg_is_in_recovery()", "the source is a standby; name its primary"),
    (
        "reset_val = 'off' from pg_settings where name = 'wal_compression'",
        "storage cannot read compressed WAL; set wal_compression = off and reload the source",
    ),
    (
        "strpos(current_setting('synchronous_standby_names'), '*') = 0",
        "the source's commits would wait for the import; synchronous_standby_names must not have *",
    ),
    (
        "rolcanlogin and rolname ~ '^[A-Za-z0-9_][A-Za-z0-9_.-]*$' from pg_roles where oid = 10",
        "the source's first superuser needs LOGIN, and a name of letters, digits and _.-",
    ),
    (
        (
            "count(*) = 3 from pg_database where datname = 'template0'"
            " or datname in ('postgres', 'template1') and datallowconn"
        ),
        "the source needs its databases postgres, template0 and template1",
    ),
)
_SERVER_CHECKS = (
    (refused("tablespaces"), f"select spcname from pg_tablespace where oid >= {FIRST_USER_OID}"),
    (
        refused("roles whose names Boreal needs; rename them"),
        f"select rolname from pg_roles where rolname in ({', '.join(map(literal, BUILT_IN))})",
    ),
    (
        refused("databases that allow no connections, and so cannot be checked"),
        "select datname from pg_database where not datallowconn and datname <> 'template0'",
    ),
    (
        refused("roles and databases that turn wal_compression on; reset it"),
        (
            "select coalesce((select datname from pg_database where oid = setdatabase),"
            " pg_get_userbyid(setrole)) from pg_db_role_setting, unnest(setconfig) entry"
            " where entry ~* '^wal_compression=(?!off$)'"
        ),
    ),
    (
        left_behind("replication slots; subscriptions are disabled"),
        (
            "select 'slot ' || slot_name from pg_replication_slots"
            " union all select 'subscription ' || subname from pg_subscription"
        ),
    ),
    (left_behind("privileges on settings"), "select parname from pg_parameter_acl"),
    (
        left_behind("roles that were granted to predefined roles"),
        (
            "select format('%s in %s', member::regrole, roleid::regrole) from pg_auth_members"
            f" where member <> 10 and member < {FIRST_USER_OID} and not ({INITIAL_MEMBERSHIP})"
        ),
    ),
)
_OTHER_SYSTEM_PRIVILEGES = f"""
select pg_describe_object(n.tableoid, n.oid, 0) from pg_namespace n
left join pg_init_privs on (classoid, objoid) = (n.tableoid, n.oid)
where nspname in ('pg_catalog', 'pg_toast') and nspacl is distinct from initprivs
union all
select pg_describe_object('pg_class'::regclass, attrelid, attnum) from pg_attribute
left join pg_init_privs on (classoid, objoid, objsubid) = ('pg_class'::regclass, attrelid, attnum)
where attrelid < {FIRST_USER_OID} and attacl is distinct from initprivs
union all
select pg_describe_object(tableoid, oid, 0) from pg_class
where oid < {FIRST_USER_OID} and relnamespace = to_regnamespace('information_schema') and exists (
  select from aclexplode(relacl) where grantee <> relowner
  and (grantee <> 0 or privilege_type <> 'SELECT' or relname ~ '^_pg_'))
"""
_OWNED_SYSTEM_OBJECTS = " union all ".join(
    f"select pg_describe_object(tableoid, oid, 0) from {catalog}"
    f" where oid < {FIRST_USER_OID} and {owner} <> 10 and {condition}"
    for catalog, owner, condition in (
        ("pg_class", "relowner", "true"),
        ("pg_proc", "proowner", "true"),
        ("pg_type", "typowner", "true"),
        ("pg_operator", "oprowner", "true"),
        ("pg_language", "lanowner", "true"),
        ("pg_namespace", "nspowner", "nspname <> 'public'"),
    )
)
_IN_CATALOG = "{}namespace = 'pg_catalog'::regnamespace"
_DATABASE_CHECKS = (
    (
        refused("objects that only a superuser can create; drop them, or move them by hand"),
        " union all ".join(
            (
                *NEED_SUPERUSER,
                user_objects("pg_transform"),
                user_objects("pg_cast", f"greatest(castsource, casttarget) < {FIRST_USER_OID}"),
            )
        ),
    ),
    (
        refused("objects that were added to pg_catalog, or taken over from it"),
        " union all ".join(
            (
                user_objects("pg_proc", _IN_CATALOG.format("pro")),
                user_objects("pg_operator", _IN_CATALOG.format("opr")),
                user_objects("pg_class", _IN_CATALOG.format("rel")),
                user_objects("pg_type", _IN_CATALOG.format("typ")),
                _OWNED_SYSTEM_OBJECTS,
            )
        ),
    ),
    (
        refused("foreign tables that read the server's files or run its programs; drop them"),
        (
            "select ftrelid::regclass::text from pg_foreign_table"
            " join pg_foreign_server s on s.oid = ftserver"
            " join pg_foreign_data_wrapper w on w.oid = srvfdw"
            " join pg_proc p on p.oid = fdwhandler where prosrc = 'file_fdw_handler'"
        ),
    ),
    (
        refused("the source's user cannot read these sequences; grant it pg_read_all_data"),
        relations(
            "relkind = 'S' and not (has_table_privilege(oid, 'select')"
            " and has_schema_privilege(relnamespace, 'usage'))"
        ),
    ),
    (
        refused(
            "unlogged tables and sequences, which would arrive empty; run ALTER TABLE ... SET "
            "LOGGED on the source, or drop them"
        ),
        relations("relpersistence = 'u' and relkind in ('r', 'S')"),
    ),
    (
        left_behind("changed privileges on objects of the system or of extensions"),
        f"{SYSTEM_PRIVILEGES} union all {_OTHER_SYSTEM_PRIVILEGES}",
    ),
    (
        left_behind("the option password_required of user mappings"),
        (
            "select format('%s at %s', usename, srvname) from pg_user_mappings"
            " where array_to_string(umoptions, ' ') ~ 'password_required='"
        ),
    ),
    (
        note("SECURITY DEFINER functions of superusers"),
        user_objects(
            "pg_proc", "prosecdef and proowner in (select oid from pg_roles where rolsuper)"
        ),
    ),
)
_COLLATIONS = f"""
select 'the default collation', datlocprovider::text, datcollate, datctype, datcollversion,
  pg_database_collation_actual_version(oid)
from pg_database where datname = current_database()
union all
select collname::text, collprovider::text, collcollate, collctype, collversion,
  pg_collation_actual_version(oid)
from pg_collation where collprovider <> 'd' and oid in (
  select refobjid from pg_depend
  where refclassid = 'pg_collation'::regclass and objid >= {FIRST_USER_OID}
  union select attcollation from pg_attribute where attrelid >= {FIRST_USER_OID})
"""
_BY_CODE_POINT = frozenset({"c", "posix", "c.utf8", "c.utf-8"})
_VERSIONED = POLICIES.keys() - CONTRIB.keys()
"""Extensions that are released apart from PostgreSQL, so their files may differ here."""


def check_minor_version(version: str, *, allow_untested: bool) -> Iterator[Finding]:
    """Refuse an untested minor version, since the storage nodes replay the source's WAL.

    With `allow_untested` it is only a note.
    """
    if risk := untested(POSTGRES, version):
        remedy = "Use --method logical, or accept the risk with --allow-untested-version"
        yield note(risk) if allow_untested else refused(f"{risk}. {remedy}")


def check_server(source: Session, major: Major) -> Iterator[Finding]:
    """Yield the findings about the server as a whole: its version, settings, file layout and
    roles.
    """
    if (its := major_version(source)) != major.number:
        remedy = f"; --engine-version {its} changes that" if its in MAJORS else ""
        yield refused(
            f"the source is PostgreSQL {its}, and the instances run {major.number}{remedy}"
        )
        return
    for condition, remedy in _REQUIRED:
        if not value(source, f"select {condition}"):
            yield refused(remedy)
    ours = {**_LAYOUT, "catalog_version_no": major.catalog_version}
    ((*layout,),) = run(
        source, f"select {', '.join(ours)} from pg_control_init(), pg_control_system()"
    )
    differing = [name for name, has in zip(ours, layout, strict=True) if has != ours[name]]
    if f" on {platform.machine()}-" not in value(source, "select version()"):
        differing.append("architecture")
    if differing:
        yield refused("the source's files have another layout than the instances'", differing)
    yield from matching(source, *_SERVER_CHECKS)
    # The hashes come along even if the source's user cannot read them.
    roles = [replace(role, password=role.password or "") for role in read_roles(source)]
    yield from check_roles(roles)


def check_replication(server: Server, source: Session) -> Iterator[Finding]:
    """Yield a refusal if the source has no free slot, or allows no physical replication
    connection.
    """
    free = "count(*) < current_setting('max_replication_slots')::int from pg_replication_slots"
    if not value(source, f"select {free}"):
        yield refused("the source has no free replication slot; raise max_replication_slots")
    try:
        server.connect(replication="true").close()
    except Unreachable as error:
        yield refused(
            "the source allows no physical replication connection. Its user needs REPLICATION and "
            f"a `replication` line in pg_hba.conf: {error.message}"
        )


def check_databases(server: Server, source: Session, can: Capabilities) -> Iterator[Finding]:
    """Check each database, and merge the findings.

    Each object's name is prefixed with its database.
    """
    merged: dict[Finding, list[str]] = {}
    for name in column(source, DATABASES):
        try:
            with server.at(name).session() as session:
                findings = list(_check_database(session, can))
        except BorealError as error:
            findings = [refused("databases that cannot be checked", [error.message])]
        for finding in findings:
            names = merged.setdefault(replace(finding, objects=()), [])
            names += [f"{name}: {each}" for each in finding.objects]
    return (replace(finding, objects=tuple(names)) for finding, names in merged.items())


def _check_database(source: Session, can: Capabilities) -> Iterator[Finding]:
    yield from matching(source, *_DATABASE_CHECKS)
    installed = column(source, "select extname from pg_extension order by 1")
    if foreign := [name for name in installed if name not in can.extensions - _VERSIONED]:
        yield refused(
            "extensions that are not PostgreSQL's own, that the instances lack, or that need a "
            "superuser",
            foreign,
        )
    if differing := [name for name, *it in run(source, _COLLATIONS) if not _sorts_alike(can, *it)]:
        yield refused(
            "collations that the instances lack or may have in another version, which would make "
            "indexes wrong",
            differing,
        )
    if lost := [each for each in read_database(source).settings if not each.is_copied]:
        names = [f"{each.name} of {each.role or 'all roles'}" for each in lost]
        yield left_behind("settings of roles and databases that the import cannot set", names)


def _sorts_alike(
    can: Capabilities, provider: str, collate: str, ctype: str, *versions: str | None
) -> bool:
    """Whether a collation sorts the same on the instances as in the source's indexes.

    `versions` are the collation version that the indexes were built with, and the source's present
    one.
    """
    if provider == "b":  # built into the major version
        return can.has_locale(collate or "C") and can.has_locale(ctype or "C")
    if provider != "c" or not (can.has_locale(collate) and can.has_locale(ctype)):
        return False
    if collate.lower() in _BY_CODE_POINT:
        return True
    ours = (os.confstr("CS_GNU_LIBC_VERSION") or "").removeprefix("glibc ")
    return can.is_local and set(versions) == {ours}
