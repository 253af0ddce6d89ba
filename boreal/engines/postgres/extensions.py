"""Which extensions the master user may create, and why not the others.

PostgreSQL runs the script of an extension that is marked *trusted* as the bootstrap superuser for
whoever may create objects in the database, and the extension is his (CREATE EXTENSION, PostgreSQL's
documentation). Its authors marked much of contrib so. Of the others, `CONTRIB` says one by one what
becomes of them here.

What keeps a user from tricking such a script into running a function of his own as the superuser:

- PostgreSQL sets `search_path` to the extension's schema and those of the extensions it requires,
  with `pg_temp` last, and `pg_catalog` comes before them all (execute_extension_script,
  commands/extension.c). What a script replaces must be the extension's own already (CVE-2022-2625).
- So only a script that *executes* something can be tricked, by a better match for a name or an
  operator that somebody put into that schema before. Those marked here define things and grant
  rights, no more (`tests/test_extensions.py` reads them all); the one statement of another kind,
  intagg's, sets a safe `search_path` first.
- PostGIS' scripts do execute functions. They begin by refusing to run beside those of a user.
"""

from __future__ import annotations

import re
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Ruling:
    """What becomes of one extension that PostgreSQL itself does not call trusted."""

    trusted: bool
    why: str
    inherits: bool = False
    """Whether who creates it may use what its script takes from PUBLIC and leaves to superusers."""
    executes: bool = False
    """Whether its scripts execute functions: then nobody else's may be in their way."""


def _yes(why: str, *, inherits: bool = False) -> Ruling:
    return Ruling(trusted=True, why=why, inherits=inherits)


def _no(why: str) -> Ruling:
    return Ruling(trusted=False, why=why)


CONTRIB = {
    "adminpack": _no("writes, renames and deletes the server's files; its first version reads "
                     "them to everybody"),
    "amcheck": _yes("reads indexes and tables, changes nothing", inherits=True),
    "autoinc": _yes("a trigger function: sets a column of the row at hand"),
    "bloom": _yes("an index method; its log is PostgreSQL's generic one"),
    "dblink": _yes("asks others for a password, so never is somebody else here: dblink_connect_u, "
                   "which would not ask, stays the superuser's"),
    "dict_xsyn": _yes("a dictionary; it reads files of share/tsearch_data only"),
    "earthdistance": _yes("functions in SQL on cube"),
    "file_fdw": _yes("which file or program is for pg_read_server_files and the like to say, which "
                     "nobody is a member of: it can be there, and read nothing"),
    "insert_username": _yes("a trigger function: sets a column of the row at hand"),
    "intagg": _yes("an aggregate and a function on arrays"),
    "moddatetime": _yes("a trigger function: sets a column of the row at hand"),
    "old_snapshot": _yes("shows one table of times"),
    "pageinspect": _yes("its functions refuse all but superusers, in C"),
    "pg_buffercache": _yes("shows which pages are cached to pg_monitor"),
    "pg_freespacemap": _yes("shows free space to pg_stat_scan_tables"),
    "pg_prewarm": _yes("reads relations that the user may read"),
    "pg_stat_statements": _yes("shows other users' statements to pg_read_all_stats only",
                               inherits=True),
    "pg_surgery": _yes("its functions, which destroy rows, stay the superuser's"),
    "pg_visibility": _yes("shows visibility maps to pg_stat_scan_tables; to truncate one stays the "
                          "superuser's"),
    "pg_walinspect": _yes("its functions, which show the log of all databases, are for "
                          "pg_read_server_files"),
    "pgrowlocks": _yes("shows locks of tables that the user may read"),
    "pgstattuple": _yes("shows how full relations are to pg_stat_scan_tables"),
    "postgres_fdw": _yes("asks others for a password unless a superuser says otherwise"),
    "refint": _yes("trigger functions; they run as the user"),
    "sslinfo": _yes("shows the user's own connection"),
    "xml2": _yes("functions on XML; what it parses reaches neither files nor the network"),
}  # fmt: skip
"""PostgreSQL 16's contrib, but for what its authors trust, and for languages and what needs them.

An extension that is created here although its functions stay the superuser's does nobody any good,
but a dump that has it can be restored."""

_POSTGIS = Ruling(trusted=True, executes=True, why="types and functions; GDAL's drivers are off")
RULINGS = {
    **CONTRIB,
    "vector": _yes("a type and two index methods (HNSW, IVFFlat)"),
    **dict.fromkeys(("postgis", "postgis_raster", "postgis_topology"), _POSTGIS),
}

# Names and operators here are pg_catalog's: a user's could match better. The lock keeps others from
# adding one while the script runs.
_ALONE = """\
DO $alone$ BEGIN
  LOCK TABLE pg_catalog.pg_proc, pg_catalog.pg_operator IN SHARE MODE;
  IF EXISTS (
    SELECT FROM pg_catalog.pg_namespace n
    JOIN (SELECT pronamespace, proowner FROM pg_catalog.pg_proc
          UNION ALL SELECT oprnamespace, oprowner FROM pg_catalog.pg_operator)
      AS there (place, owner)
      ON there.place OPERATOR(pg_catalog.=) n.oid
    JOIN pg_catalog.pg_authid a ON a.oid OPERATOR(pg_catalog.=) there.owner
    WHERE NOT a.rolsuper
      AND n.nspname OPERATOR(pg_catalog.=) ANY (pg_catalog.current_schemas(false))
  ) THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'this extension cannot be created in a schema that has functions of users',
      HINT = 'Give it a schema of its own: CREATE SCHEMA gis; CREATE EXTENSION ... SCHEMA gis;';
  END IF;
END $alone$;
"""

_TAKEN = re.compile(
    r"REVOKE\s+(?:ALL|EXECUTE)\s+ON\s+FUNCTION\s+([^;]+?)\s+FROM\s+PUBLIC\s*;", re.IGNORECASE
)
_SYSTEMS = re.compile(r"GRANT SELECT ON TABLE (spatial_ref_sys) TO public;")
"""PostGIS' table that users add to, and that their dumps fill."""
_WRAPPER = re.compile(r"CREATE\s+FOREIGN\s+DATA\s+WRAPPER\s+(\w+)[^;]*;", re.IGNORECASE)


def control_file(name: str, text: str) -> str:
    """The control file of extension `name`, as PostgreSQL is to read it here."""
    if name not in RULINGS or not RULINGS[name].trusted:
        return text
    return f"{text.rstrip()}\ntrusted = true\n"


def script(name: str, text: str) -> str:
    """A script of extension `name`, with the rights that its creator would have as a superuser.

    The objects of a trusted extension belong to the bootstrap superuser. `@extowner@` is who
    creates or updates it (execute_extension_script); nobody else gets anything by this.
    """
    if name not in RULINGS or not RULINGS[name].trusted:
        return text
    if RULINGS[name].inherits:
        text = _TAKEN.sub(r"\g<0>\nGRANT EXECUTE ON FUNCTION \1 TO @extowner@;", text)
    if RULINGS[name].executes:
        text = _SYSTEMS.sub(r"\g<0>\nGRANT INSERT, UPDATE, DELETE ON \1 TO @extowner@;", text)
        text = _ALONE + text
    usage = r"\g<0>\nGRANT USAGE ON FOREIGN DATA WRAPPER \1 TO @extowner@ WITH GRANT OPTION;"
    return _WRAPPER.sub(usage, text)
