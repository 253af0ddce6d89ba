"""Goal: a dump is imported exactly and with the master user's rights, or leaves no cluster.

Method: pg_dump, pg_dumpall and mysqldump of stock servers, wrapped as people wrap them. Rows,
sequences, owners and privileges are compared with the source's. Damaged copies must be refused.
"""

from __future__ import annotations

import bz2
import codecs
import gzip
import lzma
import subprocess

import psycopg
import pytest

from boreal.errors import BadUsage, CorruptData
from tests.e2e.imports import mysql_source
from tests.e2e.imports.json_output import checked_json
from tests.e2e.imports.postgres_files import DATABASE, assert_imports, changed, check, client, fill
from tests.e2e.imports.postgres_source import imported
from tests.support.mysql_server import stock_mysql
from tests.support.stock_postgres import stock_postgres

FROM_RDS = b"""
SET transaction_timeout = 0;
CREATE EXTENSION IF NOT EXISTS plpgsql WITH SCHEMA pg_catalog;
COMMENT ON EXTENSION plpgsql IS 'PL/pgSQL procedural language';
REVOKE ALL ON SCHEMA public FROM rdsadmin;
GRANT pg_monitor TO rds_superuser WITH ADMIN OPTION GRANTED BY rdsadmin;
GRANT rds_password TO app GRANTED BY rdsadmin;
ALTER ROLE rdsadmin SET "rds.force_admin_logging_level" TO 'disabled';
"""


@pytest.fixture(scope="module")
def server():
    with stock_postgres() as running:
        fill(running)
        yield running


@pytest.fixture
def file(tmp_path):
    def write(content):
        (tmp_path / "dump").write_bytes(content)
        return tmp_path / "dump"

    return write


def test_pg_dumpall_from_windows_keeps_roles_without_their_excess_rights(fleet, name, server, file):
    text = client(server, "pg_dumpall", "--clean").replace(b"C.UTF-8", b"xx_XX.UTF-8")
    text = (text + FROM_RDS).replace(b"\n", b"\r\n")
    said = assert_imports(fleet, name, server, file(lzma.compress(codecs.BOM_UTF8 + text)))
    assert "xx_XX.UTF-8. It gets UTF8 with en_US.UTF-8" in said
    assert "reader in pg_read_server_files" in said
    assert "pg_catalog.pg_read_file" in said
    with imported(fleet, name, DATABASE, user="app", password="app-secret") as app:
        settings = "select current_setting('work_mem'), current_setting('search_path')"
        assert app.execute(settings).fetchall() == [("8MB", "s, public")]
        assert app.execute("select count(*) from t").fetchall() == [(2001,)]
        supers = app.execute("select rolname from pg_roles where rolsuper").fetchall()
        assert supers == [("boreal_admin",)]
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            app.execute("select pg_read_file('PG_VERSION')")


def test_a_custom_dump_gets_the_roles_that_it_mentions(fleet, name, server, file):
    path = file(bz2.compress(client(server, "pg_dump", "--format=custom", DATABASE)))
    assert "created without LOGIN: Odd" in assert_imports(fleet, name, server, path)
    with imported(fleet, name, DATABASE) as session:
        assert session.execute("show boreal.like_aurora").fetchone() == ("on",)


@pytest.mark.long
def test_a_tar_dump_of_inserts_in_another_encoding(fleet, name, server, file):
    options = ("--format=tar", "--inserts", "--encoding=LATIN1", "--quote-all-identifiers")
    path = file(gzip.compress(client(server, "pg_dump", *options, DATABASE)))
    assert_imports(fleet, name, server, path)


def test_a_statement_that_needs_a_superuser_ends_the_import(fleet, name, server, file):
    text = client(server, "pg_dump", "--clean", DATABASE)
    path = file(text + b"COPY s.t (v) FROM '/dev/null';\n")
    said = fleet.boreal("import", name, f"--from={path}", "--yes", check=False)
    assert "permission denied to COPY from a file" in said
    assert not fleet.catalog(lambda catalog: catalog.find(name))


def test_what_pg_dump_does_not_write_is_refused(fleet, server, file):
    text = client(server, "pg_dump", DATABASE)
    with pytest.raises(BadUsage, match="psql command"):
        check(fleet, file(text + b"\\! false\n"))
    with pytest.raises(BadUsage, match=r"^line \d+ creates or changes a role [^']*$"):
        check(fleet, file(text + b"ALTER USER boreal PASSWORD 'secret';\n"))
    assert "refused: extensions" in check(fleet, file(text + b"CREATE EXTENSION aws_ml;\n"))
    inserts = client(server, "pg_dump", "--inserts", DATABASE)
    with pytest.raises(BadUsage, match="CRLF"):
        check(fleet, file(inserts.replace(b"\n", b"\r\n")))


@pytest.mark.parametrize("form", ["plain", "custom", "tar"])
def test_a_truncated_file_is_refused(fleet, server, file, form):
    whole = client(server, "pg_dump", f"--format={form}", DATABASE)
    cuts = [len(whole) * part // 5 for part in range(1, 5)]
    if form == "plain":  # between two statements, too
        cuts.append(whole.index(b"GRANT"))
    for length in cuts:
        with pytest.raises(CorruptData, match="truncated"):
            check(fleet, file(whole[:length]))


@pytest.mark.parametrize("compression", ["gzip", "none"])
def test_each_file_of_a_directory_dump_must_be_whole(fleet, server, tmp_path, compression):
    path = tmp_path / "dump"
    client(server, "pg_dump", "-Fd", f"--compress={compression}", f"--file={path}", DATABASE)
    assert f"databases: {DATABASE}" in check(fleet, path)
    rows = max(path.glob("[0-9]*"), key=lambda each: each.stat().st_size)
    for change in (lambda content: content[:-5], lambda _content: b"", None):
        with changed(rows, change), pytest.raises(CorruptData):
            check(fleet, path)


def test_a_mysqldump(fleet, name, file):
    with stock_mysql() as source:
        source.run(
            "create database shop",
            "create table shop.t (id int auto_increment primary key, v text, b blob)",
            r"insert into shop.t (v, b) values ('é;\r\n', x'00ff0d0a5c27'), (null, '')",
        )
        login = ("--no-defaults", "--user=root", "--host=127.0.0.1", f"--port={source.port}")
        command = [source.engine.tool("mysqldump"), *login, "shop"]
        text = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout
        expected = mysql_source.contents(source.connect(), "shop")
    with pytest.raises(BadUsage, match="truncated"):
        check(fleet, file(text[: text.index(b"INSERT")]))
    path = file(gzip.compress(text.replace(b"\n", b"\r\n")))
    command = ("import", name, f"--from={path}", "--json")
    checked = fleet.boreal(*command, "--check", "--engine-version=3")  # without --engine
    assert checked_json("--check (file)", checked)["stage"] == "checked"
    assert checked_json("--from (file)", fleet.boreal(*command))["stage"] == "finished"
    assert mysql_source.contents(mysql_source.imported(fleet, name).connect(), "shop") == expected
