"""Goal: an SQL script has the same result in an import as under `psql -f` or `mysql <`.

Method: scripts as people and export programs write them, loaded both ways and compared.
"""

from __future__ import annotations

import subprocess

import pytest

from tests.e2e.imports import mysql_source
from tests.e2e.imports.postgres_files import client
from tests.e2e.imports.postgres_source import contents, imported
from tests.support.mysql_server import stock_mysql
from tests.support.stock_postgres import stock_postgres

POSTGRES = r"""/* The shop's schema */
\set ON_ERROR_STOP off
drop schema public cascade; CREATE SCHEMA public;
create table in_postgres as select 1 a;
drop user if exists ann;
create user ann with password 'ann-secret';
DROP DATABASE IF EXISTS shop;
create database Shop with owner = ann encoding 'utf-8' connection limit = -1;
ALTER DATABASE shop SET search_path = s, public;
\c shop;
create schema s;
grant usage on schema s to ann;
GRANT ALL ON SCHEMA public TO PUBLIC;
DROP TABLE parent;
CREATE OR REPLACE VIEW one AS SELECT 1 a;
BEGIN;
create table parent (id serial primary key, v text);
ALTER TABLE parent
    OWNER to postgres;
create table draft (id int references parent on delete cascade);
ALTER TABLE draft OWNER TO ann;
GRANT SELECT ON draft TO PUBLIC;
alter table draft rename to child;
COMMIT;
create function f() returns trigger language plpgsql as
    $$ begin insert into child values (new.id); return new; end $$;
create trigger f after insert on parent for each row execute function f();
insert into parent (v) values ('Zoë'), ('two
lines'), ('gone');
delete from parent where v = 'gone';
ALTER TABLE child DISABLE TRIGGER ALL;
INSERT INTO child VALUES (4);
ALTER TABLE child ENABLE TRIGGER ALL;
\copy parent (v) from stdin with (format csv, quote '"')
"a,b"
\.
\echo done
-- PostgreSQL database dump
CREATE PROCEDURAL LANGUAGE plpgsql;
CREATE TABLE t (a int);
ALTER TABLE t OWNER TO ann;
SET search_path = public, pg_catalog;
CREATE TABLE t (b int);
-- PostgreSQL database dump complete
\connect shop
insert into t values (1)
"""
MYSQL = r"""# The shop's schema
create database `a-b`;
use a-b
create database shop\g
use shop;
SET GLOBAL log_bin_trust_function_creators = 1;
create table t (id int auto_increment primary key, v varchar(20) default 'ENGINE=MyISAM');
create table old (a int) engine = myisam row_format = fixed;
create table modes as select @@sql_mode mode;
DELIMITER $$
drop procedure if exists p;
create definer = 'root'@'localhost' procedure p() begin insert into t () values (); end$$
DELIMITER ;
call p();
insert into t (v) values (N'Zoë'), ('two
lines')
"""
_RIGHTS = """select oid::regclass::text, relowner = 'ann'::regrole,
    has_table_privilege('public', oid, 'select'), has_schema_privilege('public', 'public', 'create')
    from pg_class where relnamespace::regnamespace::text in ('s', 'public') order by 1"""


def test_a_psql_script(fleet, name, tmp_path):
    def state(session):
        with session:
            return contents(session), session.execute(_RIGHTS).fetchall()

    path = tmp_path / "shop.sql"
    path.write_text(POSTGRES, encoding="utf-8", newline="\r\n")
    assert "skipped line 14" in fleet.boreal("import", name, f"--from={path}")
    with stock_postgres() as server:
        client(server, "psql", "--no-psqlrc", f"--file={path}")
        for database in ("postgres", "shop"):
            assert state(imported(fleet, name, database)) == state(server.connect(database))
    for database in ("postgres", "shop"):
        with imported(fleet, name, database) as session:
            assert session.execute("select 'apple' < 'Banana'").fetchall() == [(True,)]
    with imported(fleet, name, "shop", user="ann", password="ann-secret") as ann:
        assert ann.execute("select id from child order by 1").fetchall() == [(1,), (2,), (4,), (4,)]


@pytest.mark.long
def test_a_mysql_script(fleet, name, tmp_path):
    path = tmp_path / "shop.sql"
    path.write_text(MYSQL, encoding="utf-8", newline="\r\n")
    with stock_mysql() as server:
        login = ("--no-defaults", "--user=root", f"--socket={server.socket}")
        command = [server.engine.tool("mysql"), *login, "--default-character-set=utf8mb4"]
        subprocess.run(command, input=path.read_bytes(), check=True)
        expected = mysql_source.contents(server.connect(), "shop")
    assert "InnoDB: myisam" in fleet.boreal("import", name, f"--from={path}", "--yes")
    cluster = mysql_source.imported(fleet, name)
    assert mysql_source.contents(cluster.connect(), "shop") == expected
