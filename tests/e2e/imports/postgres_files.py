"""Dumps and base backups of a stock PostgreSQL, and comparisons with the imported cluster."""

from __future__ import annotations

import subprocess
from contextlib import contextmanager

from data_import.files.source import FileSource
from tests.e2e.imports.postgres_source import contents, imported

DATABASE = "it's a shop"
_IMPORT_TIMEOUT_S = 800
ROLES = """
create role app login password 'app-secret'; create role "Odd ""Role"; create role reader;
create role rds_superuser; create role rdsadmin superuser;
grant reader, rds_superuser to app; grant pg_read_server_files to reader;
alter role app set work_mem = '8MB';
"""
SHOP = r"""
alter database "it's a shop" owner to app;
alter database "it's a shop" set search_path = s, public;
create extension hstore;
create schema s authorization app;
create table s.t (id serial primary key, v text, h hstore, begin int);
insert into s.t (v, h) values (E'é\r\n\\.\n', 'a=>b'), ('\.', null), ('\! false', null);
insert into s.t (v) select md5(n::text) from generate_series(1, 2000) n;
create function unqualified(int) returns bool language sql as $$ select exist('a=>b', 'a') $$;
create table s.checked (n int check (unqualified(n))); insert into s.checked values (1);
create rule r as on update to s.t do also (notify a; notify b);
create function s.f() returns text language plpgsql as $$ begin return ';
\! false
'; end $$;
create materialized view s.m as select count(*) from s.t;
alter table s.t owner to "Odd ""Role", enable row level security;
alter materialized view s.m owner to "Odd ""Role";
create policy p on s.t to reader, app using (id > 2);
grant usage on schema s to reader, "Odd ""Role";
grant select on s.t to app with grant option;
set role app; grant select on s.t to reader; reset role;
grant select on s.t to rdsadmin; grant all on schema public to rds_superuser;
grant execute on function pg_read_file(text) to reader;
alter default privileges for role app grant select on tables to reader;
select lo_from_bytea(4242, '\x1f8b000d0a'); alter large object 4242 owner to app;
create function s.e() returns event_trigger language plpgsql as 'begin end';
create event trigger e on ddl_command_end execute function s.e();
"""
_FACTS = (
    (
        "select relname, relowner::regrole::text, relrowsecurity,"
        " replace(relacl::text, 'Dxtm', 'Dxt') from pg_class"  # MAINTAIN is new in version 17
        " where relnamespace = 's'::regnamespace order by 1"
    ),
    (
        "select proname, proowner::regrole::text, prosrc from pg_proc"
        " where pronamespace = 's'::regnamespace order by 1"
    ),
    "select polname, array(select unnest(polroles)::regrole::text order by 1) from pg_policy",
    "select lomowner::regrole::text, lo_get(oid) from pg_largeobject_metadata",
    "select evtname from pg_event_trigger",
    "select replace(defaclacl::text, 'Dxtm', 'Dxt') from pg_default_acl",
    "select * from s.m",
)


def fill(server):
    server.run(ROLES, f'create database "{DATABASE}"')
    server.run(SHOP, database=DATABASE)


def client(server, tool, *arguments):
    """Run one of the server's programs; return its output."""
    environment = {"PGHOST": str(server.socket_directory), "PGUSER": "postgres"}
    command = [server.engine.tool(tool), *arguments]
    return subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout


def state(session):
    with session:
        return contents(session), [session.execute(query).fetchall() for query in _FACTS]


def assert_imports(fleet, name, server, path, *options):
    """Import `path`, which must stay as it is, and compare the result; return the output."""
    before = times_of_change(path)
    options = (f"--from={path}", "--yes", *options)
    said = fleet.boreal("import", name, *options, timeout_s=_IMPORT_TIMEOUT_S)
    found, expected = state(imported(fleet, name, DATABASE)), state(server.connect(DATABASE))
    assert found == expected, f"{found}\n{expected}\n{said}"
    assert times_of_change(path) == before
    return said


def times_of_change(path):
    paths = (path, *sorted(path.rglob("*")))
    return [(each, each.stat().st_mtime_ns, each.stat().st_ctime_ns) for each in paths]


@contextmanager
def changed(path, change):
    """Within it the file has the content that `change` returns; with None it is missing."""
    content = path.read_bytes()
    path.unlink()
    if change:
        path.write_bytes(change(content))
    try:
        yield
    finally:
        path.write_bytes(content)


def check(fleet, path):
    """The findings as text, without a process for each."""
    source = FileSource(path, fleet.config)
    with source._temporary:
        return "\n".join(f"{each.severity}: {each}" for each in source.check())
