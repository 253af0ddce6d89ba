"""The policy for which extensions the master user may create.

PostgreSQL runs the script of a *trusted* extension as the bootstrap superuser for any role with
CREATE on the database, and that role owns the extension (see CREATE EXTENSION). Much of contrib is
marked trusted upstream. `CONTRIB` gives the policy for the rest.

A user cannot trick such a script into running their own function as the superuser:

- PostgreSQL sets `search_path` to the extension's schema and those of the extensions it requires,
  with `pg_catalog` first and `pg_temp` last (execute_extension_script, commands/extension.c).
  A script can replace only objects that already belong to the extension (CVE-2022-2625).
- So only a script that *executes* something is at risk, from a better-matching function or operator
  planted in that schema. The scripts trusted here only define objects and grant privileges; a test
  reads them all. The one exception, intagg, sets a safe `search_path` first.
- The scripts of other projects do execute functions. Users' functions which they could call are
  hidden while they run (`extension_scripts`), and the server refuses any that they call
  nevertheless (`owner_rights.c` of Boreal's extension).
- Of these, only PostGIS's build statements from text that a user can choose. They are corrected.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from boreal.engines.postgres import extension_scripts
from boreal.engines.postgres.extension_scripts import granted


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """The policy for one extension that is not trusted upstream."""

    trusted: bool
    why: str
    inherits: bool = False
    """Whether the extension's creator and rds_superuser are granted the functions that its script
    revokes from PUBLIC.
    """
    executes: bool = False
    """Whether the extension's scripts execute functions, so that users' functions must be hidden
    from them.
    """
    for_managers: bool = False
    """Whether only members of rds_superuser may create the extension."""
    grants: str = ""
    """SQL that is appended to the extension's scripts, and grants its creator and rds_superuser
    the privileges that they would have on Aurora.
    """


def _allow(why: str, *, inherits: bool = False) -> Policy:
    return Policy(trusted=True, why=why, inherits=inherits)


def _deny(why: str) -> Policy:
    return Policy(trusted=False, why=why)


CONTRIB = {
    "adminpack": _deny("writes, renames and deletes the server's files; its first version reads "
                     "them to everybody"),
    "amcheck": _allow("reads indexes and tables, changes nothing", inherits=True),
    "autoinc": _allow("a trigger function: sets a column of the current row"),
    "bloom": _allow("an index method; its WAL is PostgreSQL's generic one"),
    "dblink": _allow("requires a password, so it cannot impersonate a role: dblink_connect_u, "
                   "which does not, stays the superuser's"),
    "dict_xsyn": _allow("a dictionary; it reads files of share/tsearch_data only"),
    "earthdistance": _allow("functions in SQL on cube"),
    "file_fdw": _allow("naming a file or program needs pg_read_server_files or the like, which "
                     "no user has: it can be created, but reads nothing"),
    "insert_username": _allow("a trigger function: sets a column of the current row"),
    "intagg": _allow("an aggregate and a function on arrays"),
    "moddatetime": _allow("a trigger function: sets a column of the current row"),
    "old_snapshot": _allow("shows one table of times"),
    "pageinspect": _allow("its functions refuse all but superusers, in C"),
    "pg_buffercache": _allow("shows which pages are cached to pg_monitor"),
    "pg_freespacemap": _allow("shows free space to pg_stat_scan_tables"),
    "pg_logicalinspect": _allow("its functions stay with pg_read_server_files"),
    "pg_prewarm": _allow("reads relations that the user may read"),
    "pg_stat_statements": _allow("shows other users' statements to pg_read_all_stats only",
                               inherits=True),
    "pg_surgery": _allow("its functions, which destroy rows, stay the superuser's"),
    "pg_visibility": _allow("shows visibility maps to pg_stat_scan_tables; truncating one stays "
                          "the superuser's"),
    "pg_walinspect": _allow("its functions, which show the WAL of all databases, are for "
                          "pg_read_server_files"),
    "pgrowlocks": _allow("shows locks of tables that the user may read"),
    "pgstattuple": _allow("shows how full relations are to pg_stat_scan_tables"),
    "postgres_fdw": _allow("requires a password unless a superuser waives it"),
    "refint": _allow("trigger functions; they run as the user"),
    "sslinfo": replace(_allow("shows the user's own connection"), grants=extension_scripts.SSLINFO),
    "xml2": _allow("functions on XML; what it parses reaches neither files nor the network"),
}  # fmt: skip
"""The policies for PostgreSQL's contrib extensions, except those that are trusted upstream,
languages and their transforms.

Extensions whose functions stay superuser-only are allowed so that dumps with them restore."""

_POSTGIS = Policy(trusted=True, executes=True, why="types and functions; GDAL's drivers are off")


def _for_managers(why: str, grants: str = "") -> Policy:
    return Policy(trusted=True, executes=True, for_managers=True, why=why, grants=grants)


POLICIES = {
    **CONTRIB,
    "vector": _allow("a type and two index methods (HNSW, IVFFlat)"),
    **dict.fromkeys(("postgis", "postgis_raster"), _POSTGIS),
    **dict.fromkeys(("address_standardizer", "address_standardizer_data_us"), _POSTGIS),
    "postgis_topology": replace(_POSTGIS, grants=extension_scripts.writable("topology")),
    "hypopg": _for_managers("its indexes exist only in the session's plans"),
    "pg_cron": _for_managers("no job runs as a role of Boreal", extension_scripts.PG_CRON),
    "pgaudit": _for_managers("writes to the server's log", extension_scripts.PGAUDIT),
    "pg_repack": _for_managers("rewrites the user's own tables", extension_scripts.PG_REPACK),
    "pg_hint_plan": _for_managers(
        "superusers get no hints", extension_scripts.writable("hint_plan")
    ),
}
"""The policy of each known extension, by name. pg_partman and postgis_tiger_geocoder need none:
their scripts run as the user.
"""

_REVOKE = re.compile(
    r"REVOKE\s+(?:ALL|EXECUTE)\s+ON\s+FUNCTION\s+([^;]+?)\s+FROM\s+PUBLIC\s*;", re.IGNORECASE
)
_SPATIAL_REF_SYS = re.compile(r"GRANT SELECT ON TABLE (spatial_ref_sys) TO public;")
"""Matches the GRANT on spatial_ref_sys, the PostGIS table that users and their dumps add rows
to.
"""
_WRAPPER = re.compile(r"CREATE\s+FOREIGN\s+DATA\s+WRAPPER\s+(\w+)[^;]*;", re.IGNORECASE)


def policies(allowed: Collection[str]) -> Mapping[str, Policy]:
    """The built-in extension policies, plus one for each extension that the operator has
    `allowed`.
    """
    return {**dict.fromkeys(allowed, _for_managers("the operator has allowed it")), **POLICIES}


def control_file(name: str, text: str, known: Mapping[str, Policy] = POLICIES) -> str:
    """The control file of extension `name`, marked trusted if its policy says so."""
    if name not in known or not known[name].trusted:
        return text
    return f"{text.rstrip()}\ntrusted = true\n"


def script(name: str, text: str, known: Mapping[str, Policy] = POLICIES) -> str:
    """Rewrite a script of the extension `name`, to give its creator and rds_superuser the rights
    that they would have on Aurora.

    The objects of a trusted extension belong to the bootstrap superuser. `@extowner@` is the role
    that creates or updates it (execute_extension_script).
    """
    policy = known.get(name)
    if policy is None or not policy.trusted:
        return text
    if policy.inherits:
        text = _REVOKE.sub(r"\g<0>" + granted(r"EXECUTE ON FUNCTION \1"), text)
    if policy.executes:
        text = _SPATIAL_REF_SYS.sub(r"\g<0>" + granted(r"INSERT, UPDATE, DELETE ON \1"), text)
    if policy.grants:
        text += f"\n;{policy.grants}"  # its last statement may lack the semicolon
    if policy.executes:
        text = extension_scripts.isolated(text)
    if policy.for_managers:
        text = extension_scripts.MANAGERS_ONLY + text
    usage = granted(r"USAGE ON FOREIGN DATA WRAPPER \1", with_option=True)
    text = _WRAPPER.sub(r"\g<0>" + usage, text)
    return extension_scripts.corrected_postgis(text) if name.startswith("postgis") else text
