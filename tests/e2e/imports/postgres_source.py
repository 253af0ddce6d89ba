"""A stock PostgreSQL as the source of an import, and comparisons with the imported cluster."""

from __future__ import annotations

from contextlib import contextmanager

import psycopg
from psycopg import sql

from boreal.engines.majors import DEFAULT, MAJORS
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.local.cluster import directory_of
from boreal.local.ports import free_ports
from boreal.system.accounts import Account
from data_import.postgres.programs import home_of
from tests.e2e.imports.json_output import checked_json
from tests.e2e.local import LocalCluster
from tests.support.stock_postgres import laid_out, stock_postgres

PASSWORD = "p@ss'w rd-of-the-source"
_ESCAPED = "p%40ss%27w%20rd-of-the-source"
UNQUALIFIED = """
create schema "My lib";
alter database shop set search_path = public, "My lib";
set search_path = public, "My lib";
create function "My lib".plus(int, int) returns int immutable language sql as 'select $1 + $2';
create function twice(int) returns int immutable language sql as 'select plus($1, $1)';
create domain small as int check (twice(value) < 99);
create table checked (n int primary key check (twice(n) > 0));
create table indexed (n int, owner regclass default 'checked');
create index on indexed (twice(n));
create table computed (n int primary key, m int generated always as (twice(n)) stored);
create table typed (n small[]);
insert into checked values (1); insert into indexed values (1);
insert into computed values (1); insert into typed values ('{1}');
create materialized view viewed as select twice(1);
"""
"""For the database `shop`: all uses of a function that needs its search path.

From 17 on, PostgreSQL fills indexes and materialized views without that path.
"""
_RELATIONS = """
select format('%I.%I', nspname, relname), relkind from pg_class c
join pg_namespace n on n.oid = relnamespace
where relkind in ('r', 'S') and nspname !~ '^pg_' and nspname <> 'information_schema'
"""


class Source:
    """`manager` is like the master user of a managed service: no superuser.

    Like such a service, it gives no base backup, unless `physical`.
    """

    def __init__(self, server, port, *, physical):
        self.server, self.port = server, port
        rules = "local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n"
        rules += "host replication all 127.0.0.1/32 scram-sha-256\n" * physical
        (server.data / "pg_hba.conf").write_text(rules)
        password = sql.Literal(PASSWORD).as_string()
        server.run(
            "set password_encryption = 'scram-sha-256'",
            f"alter role postgres password {password}",
            f"create role manager login replication createdb password {password}",
            "select pg_reload_conf()",
        )

    def url(self, database, user="postgres"):
        return f"postgresql://{user}:{_ESCAPED}@127.0.0.1:{self.port}/{database}"

    def connect(self, database, user="postgres"):
        return psycopg.connect(self.url(database, user), autocommit=True, client_encoding="UTF8")

    def leftovers(self, database):
        """The slots of the server, and the publications of the database."""
        names = (
            "select slot_name from pg_replication_slots union select pubname from pg_publication"
        )
        return [name for (name,) in self.server.run(names, database=database)]


@contextmanager
def running_source(major=DEFAULT.number, *, physical=False, **more):
    (port,) = free_ports(1)
    settings = {"wal_level": "logical", "listen_addresses": "127.0.0.1", "port": str(port), **more}
    if major in {16, 17}:
        binaries = laid_out(MAJORS[major].bundled)
    else:
        binaries = PostgresBinaries(home=home_of(major), account=Account.unprivileged())
    with stock_postgres(settings, binaries=binaries) as server:
        yield Source(server, port, physical=physical)


def imported(fleet, name, database, **login):
    """A session with the imported cluster."""
    cluster = LocalCluster(directory_of(fleet.directory, name))
    cluster.query("select 1")  # waits for a restart
    return cluster.connect(dbname=database, client_encoding="UTF8", **login)


def contents(session):
    """A digest of each table's rows, and the state of each sequence."""
    session.execute("set timezone = 'UTC'; set datestyle = iso; set row_security = off")
    half = "('x' || left(md5(t::text), 15))::bit(60)::bigint"
    return {
        name: session.execute(
            f"select last_value, is_called from {name}".encode()
            if kind == "S"
            else f"select count(*), sum({half}) from only {name} t".encode()
        ).fetchone()
        for name, kind in session.execute(_RELATIONS.encode()).fetchall()
    }


def import_json(fleet, name, *arguments, **options):
    """The result of `boreal import NAME --json`; without `arguments`, the import's status."""
    steps = [step for step in ("--check", "--finish", "--abort", "--from") if step in arguments]
    output = fleet.boreal("import", name, *arguments, "--json", **options)
    return checked_json(" ".join((*steps[:1], "(postgres)")), output)
