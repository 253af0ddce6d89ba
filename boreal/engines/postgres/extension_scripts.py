"""The SQL that `extensions` adds before and after extensions' scripts. Pure.

It runs as the bootstrap superuser, in each script of an installation or update, so it is
idempotent. `@extowner@` is the role that issued the command.

Users get no table of an extension and no TRIGGER privilege: their triggers and constraints would
run as the superuser, in a later update or in a background worker.
"""

# ruff: noqa: S608 - only constants are interpolated

from __future__ import annotations

import re
from typing import Final

from boreal.engines.postgres.database_settings import STORED_SEARCH_PATH

_DEFINED: Final = re.compile(
    r'(?:function|aggregate|procedure|type|domain)\s+(?:[\w@"]+\.)?"?(\w+)', re.ASCII
)
_WRITE: Final = "SELECT, INSERT, UPDATE, DELETE, TRUNCATE"
_HIDDEN: Final = "boreal.hidden_names"
"""The setting that holds, as JSON, the real names of the users' objects that are renamed while an
extension's script runs.
"""
_HIDE: Final = f"""
  -- The lock keeps others from adding one while the script runs.
  LOCK TABLE pg_proc, pg_operator IN SHARE MODE;
  SELECT t.oid::regtype INTO found_name
  FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
    JOIN pg_authid owner ON owner.oid = t.typowner AND NOT owner.rolsuper
    JOIN pg_type hidden USING (typname) JOIN pg_namespace later ON later.oid = hidden.typnamespace
    JOIN pg_authid a ON a.oid = hidden.typowner AND a.rolsuper
  WHERE array_position(schemas, n.nspname) < array_position(schemas, later.nspname);
  IF FOUND THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'this extension cannot be created in a schema that has types of users which its '
        'script could use',
      DETAIL = format('One is %%s.', found_name),
      HINT = 'Rename it, or give the extension a schema of its own: CREATE EXTENSION ... SCHEMA';
  END IF;
  SELECT coalesce(jsonb_object_agg(catalog || id, name), '{{}}') INTO found_name FROM (
    SELECT 'operator', oid, oprname, oprnamespace, oprowner FROM pg_operator
    UNION ALL SELECT 'function', oid, proname, pronamespace, proowner FROM pg_proc
    WHERE lower(proname) = ANY ('{{%s}}'::text[])
      OR proname IN (SELECT proname FROM pg_proc JOIN pg_authid a ON a.oid = proowner AND rolsuper
           UNION ALL SELECT typname FROM pg_type JOIN pg_authid a ON a.oid = typowner AND rolsuper)
  ) AS there (catalog, id, name, place, owner)
  JOIN pg_namespace n ON n.oid = place JOIN pg_authid a ON a.oid = owner
  WHERE NOT rolsuper AND nspname = ANY (schemas);
  PERFORM set_config('{_HIDDEN}', found_name, true);
  UPDATE pg_operator SET oprname = 'boreal_hidden_' || oid
    WHERE 'operator' || oid IN (SELECT jsonb_object_keys(found_name::jsonb));
  UPDATE pg_proc SET proname = 'boreal_hidden_' || oid
    WHERE 'function' || oid IN (SELECT jsonb_object_keys(found_name::jsonb));"""
_SHOW: Final = f"""
  DECLARE entry pg_catalog.record; BEGIN
    FOR entry IN SELECT * FROM jsonb_each_text(current_setting('{_HIDDEN}')::jsonb) LOOP
      found_name := format('%s %I', left(entry.key, 8), entry.value);
      IF starts_with(entry.key, 'operator') THEN
        UPDATE pg_operator SET oprname = entry.value WHERE oid = substr(entry.key, 9)::oid;
      ELSE
        UPDATE pg_proc SET proname = entry.value WHERE oid = substr(entry.key, 9)::oid;
      END IF;
    END LOOP;
  EXCEPTION WHEN unique_violation THEN
    RAISE duplicate_function USING
      MESSAGE = format('the extension''s %s already exists with the same argument types',
        found_name),
      HINT = 'Rename yours, or give the extension a schema of its own: CREATE EXTENSION ... SCHEMA';
  END;"""


def _block(statements: str) -> str:
    """Wrap statements in a DO block that resolves names in pg_catalog only, because a user's object
    could match better.
    """
    return f"""
DO $boreal$ DECLARE
  schemas pg_catalog.name[] := pg_catalog.current_schemas(false);
  path pg_catalog.text := pg_catalog.current_setting('search_path');
  found_name pg_catalog.text;
BEGIN
  SET LOCAL search_path = pg_catalog, pg_temp;{statements}
  PERFORM set_config('search_path', path, true);
END $boreal$;
"""


def isolated(script: str) -> str:
    """Wrap an extension's script so that its names cannot resolve to a user's object.

    A script can only mean a function or a cast that it defines, or that a superuser has defined.
    Users' functions of those names, and all their operators, are renamed while it runs. No other
    transaction sees that. It is refused if a user's type or table hides one of a required
    extension, later in the path.
    """
    hide = _HIDE % ",".join(sorted({*_DEFINED.findall(script.lower())}))
    return f"{_block(hide)}{script}\n;{_block(_SHOW)}"  # the script may lack its last semicolon


def _fixed_search_path(condition: str) -> str:
    """SQL that fixes the search path of the functions that meet `condition`.

    It is for C functions whose own queries do not qualify operators.
    """
    return _block(f"""
  FOR found_name IN SELECT oid::regprocedure FROM pg_proc WHERE {condition} LOOP
    EXECUTE format('ALTER FUNCTION %s SET search_path = pg_catalog, pg_temp', found_name);
  END LOOP;""")


def granted(privileges: str, *, with_option: bool = False) -> str:
    """SQL that grants `privileges`, such as `USAGE ON SCHEMA s`, to an extension's creator and to
    rds_superuser. A server without Boreal's roles runs the same scripts.
    """
    option = " WITH GRANT OPTION" if with_option else ""
    return f"""
GRANT {privileges} TO @extowner@{option};
DO $boreal$ BEGIN
  IF pg_catalog.to_regrole('rds_superuser') IS NOT NULL THEN
    GRANT {privileges} TO rds_superuser{option};
  END IF;
END $boreal$;"""


def writable(schema: str) -> str:
    """SQL that lets an extension's creator and rds_superuser use its schema and tables, and grant
    that to others.
    """
    return "".join(
        granted(privileges, with_option=True)
        for privileges in (
            f"USAGE ON SCHEMA {schema}",
            f"{_WRITE} ON ALL TABLES IN SCHEMA {schema}",
            f"ALL ON ALL SEQUENCES IN SCHEMA {schema}",
        )
    )


IS_DELEGATED: Final = (
    "current_setting('boreal.extension_is_delegated', true) IS NOT DISTINCT FROM 'on'"
)
"""An SQL condition that holds if the user may create the extension at hand as a member of
rds_extension (`delegated_extensions.c`).
"""
MANAGERS_ONLY: Final = _block(f"""
  IF NOT (pg_has_role(session_user, 'rds_superuser', 'member')
    OR {IS_DELEGATED}) THEN
    RAISE insufficient_privilege USING
      MESSAGE = 'permission denied to create this extension',
      HINT = 'Must be a member of rds_superuser.';
  END IF;""")

_ADD_TO_SEARCH_PATH: Final = "SELECT topology.AddToSearchPath('topology');"
_EXTEND_SEARCH_PATH: Final = f"""
;SET LOCAL search_path = pg_catalog, pg_temp;
DO $boreal$ DECLARE
  path text := {STORED_SEARCH_PATH};
  change text := format('ALTER DATABASE %I SET search_path FROM CURRENT', current_database());
  is_there bool := path ~ '\\mtopology\\M';
BEGIN
  IF NOT is_there THEN path := path || ', topology'; END IF;
  PERFORM set_config('search_path', path, false);
  IF NOT is_there THEN EXECUTE change; END IF;
END $boreal$;
"""
_NO_ADOPTION: Final = _block("""
  RAISE insufficient_privilege USING
    MESSAGE = 'this extension cannot take over objects that a user has created',
    HINT = 'Drop it, and create it without the version "unpackaged".';""")


def corrected_postgis(script: str) -> str:
    """Correct a PostGIS script so that it never executes text that users chose. Nothing may be
    appended to the result.

    The originals execute the database's search path, and the names of the extension's functions,
    to which its owner can add. An update from "unpackaged" gives users' types to functions in C.
    """
    if "_postgis_package_object" in script:
        return _NO_ADOPTION
    script = script.replace(
        "COALESCE(proc.proname", "COALESCE(pg_catalog.quote_ident(proc.proname)"
    )
    if _ADD_TO_SEARCH_PATH in script:
        # It comes last, because it gives the session the users' path.
        return script.replace(_ADD_TO_SEARCH_PATH, "") + _EXTEND_SEARCH_PATH
    return script


# pg_cron changes its tables as the extension's owner, on behalf of all users.
PG_CRON: Final = (
    writable("cron")
    + _fixed_search_path("probin = '$libdir/pg_cron'")
    + """
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA cron TO rds_superuser WITH GRANT OPTION;
ALTER TABLE cron.job DROP CONSTRAINT IF EXISTS not_as_boreal,
  ADD CONSTRAINT not_as_boreal CHECK (NOT pg_catalog.starts_with(username, 'boreal_'));
"""
    + _block("""
  FOR found_name IN SELECT oid::regclass FROM pg_class c
    WHERE relnamespace = 'cron'::regnamespace AND relrowsecurity
      AND NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = c.oid AND polname = 'managers')
  LOOP
    EXECUTE format('CREATE POLICY managers ON %s TO rds_superuser USING (true)', found_name);
  END LOOP;""")
)

PGAUDIT: Final = _block("""
  FOR found_name IN SELECT name FROM pg_settings WHERE starts_with(name, 'pgaudit.') LOOP
    EXECUTE format('GRANT SET ON PARAMETER %I TO rds_superuser', found_name);
  END LOOP;""")

# The server swaps only a copy with the same layout (`repack.c` of Boreal's extension).
# pg_repack's own copies lack NOT NULL, and have an integer in place of each dropped column.
_REPACK_COPY: Final = """
CREATE OR REPLACE FUNCTION repack.get_columns_for_create_as(oid) RETURNS text
LANGUAGE sql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
  SELECT array_to_string(ARRAY(
    SELECT CASE WHEN NOT attisdropped THEN '' ELSE format('NULL::%s AS ', coalesce((
        SELECT min(oid)::regtype FROM pg_type
        WHERE (typtype, typlen, typalign) = ('b', attlen, attalign)), 'int'))
      END || quote_ident(attname)
    FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 ORDER BY attnum), ', ') $$;

ALTER FUNCTION repack.create_table RENAME TO create_nullable_table;
CREATE FUNCTION repack.create_table(oid, name) RETURNS void LANGUAGE plpgsql AS $$
DECLARE required name;
BEGIN
  PERFORM repack.create_nullable_table($1, $2);
  FOR required IN SELECT attname FROM pg_attribute
    WHERE attrelid = $1 AND attnum > 0 AND attnotnull
  LOOP
    EXECUTE format('ALTER TABLE repack.table_%s ALTER %I SET NOT NULL', $1, required);
  END LOOP;
END $$;
"""

# The original, in C, trusts the types and the values that the caller's statements return.
_REPACK_APPLY: Final = """
DROP FUNCTION repack.repack_apply;
CREATE FUNCTION repack.repack_apply(
  peek text, inserts text, deletes text, updates text, pop text, wanted int
) RETURNS int LANGUAGE plpgsql STRICT AS $$
DECLARE change record; batch bigint[]; applied int := 0;
BEGIN
  DISCARD PLANS;  -- they have the row type of the last call's table
  LOOP
    batch := '{}';
    FOR change IN EXECUTE peek USING least(nullif(wanted, 0) - applied, 1000) LOOP
      -- IS NULL would also hold for a row whose fields are all NULL.
      IF num_nulls(change.pk) = 1 THEN EXECUTE inserts USING change."row";
      ELSIF num_nulls(change."row") = 1 THEN EXECUTE deletes USING change.pk;
      ELSE EXECUTE updates USING change.pk, change."row";
      END IF;
      batch := batch || change.id;
    END LOOP;
    IF batch = '{}' THEN RETURN applied; END IF;
    EXECUTE pop || array_to_string(batch, ',') || ')';
    applied := applied + cardinality(batch);
  END LOOP;
END $$;
"""

# pg_repack has no update scripts, so this need not be idempotent.
# The server chooses the trigger's role (`repack.c`).
PG_REPACK: Final = (
    _fixed_search_path("probin = '$libdir/pg_repack' AND proname LIKE '%swap'")
    + _REPACK_COPY
    + _REPACK_APPLY
    + "ALTER FUNCTION repack.repack_trigger() SECURITY INVOKER;"
    + granted("USAGE, CREATE ON SCHEMA repack")
    + granted("SELECT ON ALL TABLES IN SCHEMA repack")
)


SSLINFO: Final = "".join(
    f"CREATE OR REPLACE FUNCTION {name}() RETURNS pg_catalog.{kind}"
    " PARALLEL RESTRICTED SECURITY DEFINER RETURN"
    f" (SELECT {column} FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()));\n"
    for name, kind, column in (
        ("ssl_is_used", "bool", "ssl"),
        ("ssl_version", "text", "sslversion"),
        ("ssl_cipher", "text", "sslcipher"),
    )
)
"""SQL that redefines sslinfo's functions on top of the backend's status, because its C functions do
not see the shim's TLS. After SET ROLE only the definer may read that status.
"""
