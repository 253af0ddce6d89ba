"""Goal: PyMySQL, mysql2, SQLAlchemy and mysqldump behave on Boreal as on a stock MySQL.

Method: each does the same work on both, as the master user and as a user with all privileges, and
the results are compared. The cluster has MySQL's sql_mode, and accepts clients without TLS.
SQLAlchemy runs its own dialect tests, from its source distribution.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit
from xml.etree import ElementTree

import pymysql
import pytest
from pymysql.constants import CLIENT

from boreal.engines.mysql.parameters import MYSQL_SQL_MODE
from tests.e2e.mysql.cluster import MysqlCluster, connect, rows
from tests.support.mysql_server import mysql_binaries, stock_mysql
from tests.support.services import require

_CLIENTS = Path(__file__).with_name("clients")
_SQLALCHEMY = "sqlalchemy-2.0.59"
_SQLALCHEMY_TESTS = ("test/dialect/mysql", "test/dialect/test_suite.py")
_STATEMENTS = (
    "select * from kinds order by id",
    "select * from named order by id",
    "select st_astext(place), st_srid(place) from places",
    "select id from texts where match (body) against ('redo')",
    "select count(*), sum(n) from parts partition (p1)",
    "select id, rank() over (order by n desc) from parts order by id limit 3",
    "select document->>'$.a', twice(id), words = 'ZOŁW 🐢' from kinds order by id",
    "call two_results(1)",
    "insert into kinds (words) values ('new'); select last_insert_id(), row_count()",
    "select * from audit",
    (
        "begin; delete from kinds; savepoint s; delete from parts; rollback to s;"
        " select count(*) from children; select count(*) from parts; rollback"
    ),
    "xa start 'x'; insert into audit values ('xa'); xa end 'x'; xa prepare 'x'; xa commit 'x'",
    "lock tables audit write; select count(*) from audit; unlock tables",
    "create temporary table scratch select * from parts; select count(*) from scratch",
    "create table copied select * from parts; alter table copied add key (n); check table copied",
    "select get_lock('mine', 0), release_lock('mine')",
    "select cast('1x' as signed); show warnings",
    "select @@sql_mode, @@transaction_isolation, @@collation_database, @@max_allowed_packet",
    "show create table kinds",
    "select 'information_schema.replica_host_status'",
)
_MISTAKES = (
    "insert into parts values (1, 1)",
    "insert into parts values (0, -1)",
    "insert into children values (2, 99)",
    "insert into kinds (choice) values ('c')",
    "select * from nowhere",
    "selec 1",
)


def _run(*command, directory=None, variables=None, stdin=b"", check=True) -> bytes:
    done = subprocess.run(
        command,
        cwd=directory,
        env={**os.environ, **(variables or {})},
        input=stdin,
        capture_output=True,
        timeout=3000,
        check=False,
    )
    assert not (check and done.returncode), (done.stdout[-3000:] + done.stderr).decode()
    return done.stdout


@pytest.fixture(scope="module")
def servers(cluster: MysqlCluster) -> Iterator[tuple[str, str]]:
    """The connection strings of Boreal and of the stock server."""
    with (
        stock_mysql({"local_infile": "ON"}) as stock,  # Aurora's default
        cluster.with_settings(sql_mode=MYSQL_SQL_MODE, require_secure_transport="0"),
    ):
        stock.run(
            "create database boreal",
            "create user boreal identified by 'stock'",
            "grant all on *.* to boreal",
        )
        yield cluster.dsn, f"mysql://boreal:stock@127.0.0.1:{stock.port}/boreal"


def _recreate(dsn: str, *databases: str) -> None:
    with connect(dsn, database=None) as connection:
        for name in databases:
            rows(connection, f"drop database if exists {name}")
            rows(connection, f"create database {name}")


def _results(connection, statements: str) -> list:
    """Each statement's columns, rows and row count, or the error that ends them."""
    found = []
    with connection.cursor() as cursor:
        try:
            cursor.execute(statements)
            while not found or cursor.nextset():
                found.append((cursor.description, cursor.fetchall(), cursor.rowcount))
        except pymysql.Error as error:
            found.append(error.args)
    return found


@pytest.fixture
def filled(servers: tuple[str, str]) -> tuple[str, str]:
    """Both servers, with schema.sql in the database `boreal`."""
    for dsn in servers:
        _recreate(dsn, "boreal")
        with connect(dsn) as connection:
            for statement in (_CLIENTS / "schema.sql").read_text().split(";\n")[:-1]:
                rows(connection, statement)
    return servers


@pytest.mark.parametrize("tls", [True, False])
def test_pymysql(filled: tuple[str, str], tmp_path: Path, tls: bool) -> None:
    file = tmp_path / "rows.tsv"
    file.write_text("1001\t1\n1002\t4\n")
    load = f"load data local infile '{file}' into table parts"

    def seen(dsn: str) -> dict[str, list]:
        options = {"client_flag": CLIENT.MULTI_STATEMENTS, "local_infile": True}
        with connect(dsn, ssl_disabled=not tls, **options) as connection:
            assert bool(rows(connection, "show status like 'Ssl_cipher'")[0][1]) == tls
            return {each: _results(connection, each) for each in (*_STATEMENTS, *_MISTAKES, load)}

    boreal, stock = map(seen, filled)
    assert {each for each in stock if isinstance(stock[each][-1][0], int)} == set(_MISTAKES)
    assert boreal == stock


@pytest.mark.long
def test_mysql2(filled: tuple[str, str], tmp_path: Path) -> None:
    require("npm")
    programs = shutil.copytree(_CLIENTS, tmp_path / "programs")
    _run("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", directory=programs)
    boreal, stock = (
        json.loads(_run("node", "mysql2.mjs", directory=programs, variables={"DSN": dsn}))
        for dsn in filled
    )
    failed = {name.split()[1] for name, it in stock.items() if isinstance(it, dict)}
    assert (failed, stock["tls large"], stock["pool"]) == (
        {"duplicate", "syntax"},
        True,
        [{"n": 101}],
    )
    assert boreal == stock


def _client(program: str, dsn: str, *arguments: str, stdin: bytes = b"") -> bytes:
    url = urlsplit(dsn)
    return _run(
        *(mysql_binaries().tool(program), "--no-defaults", "--default-character-set=utf8mb4"),
        *(f"--host={url.hostname}", f"--port={url.port}", f"--user={url.username}"),
        *(*arguments, "boreal"),
        variables={"MYSQL_PWD": url.password},
        stdin=stdin,
    )


@pytest.mark.parametrize(
    "locking",
    [
        "--single-transaction",
        pytest.param("--lock-tables", marks=pytest.mark.long),
    ],
)
def test_a_mysqldump_round_trip(filled: tuple[str, str], locking: str) -> None:
    """As on Aurora, the master user cannot load a dump that sets GTID_PURGED."""
    options = ("--routines", "--events", "--set-gtid-purged=OFF", "--skip-comments", locking)
    boreal, stock = filled
    dump = _client("mysqldump", boreal, *options)
    assert dump == _client("mysqldump", stock, *options)
    assert re.search(
        rb"TRIGGER `audited`.*EVENT `nightly`.*PROCEDURE `two_results`", dump, re.DOTALL
    )
    again = []
    for dsn in filled:
        _recreate(dsn, "boreal")
        _client("mysql", dsn, stdin=dump)
        again.append(_client("mysqldump", dsn, *options))
    assert again == [dump, dump]


def _sqlalchemy_failures(source: Path, dsn: str) -> tuple[int, dict[str, str]]:
    """The number of tests that passed, and the messages of those that failed."""
    _recreate(dsn, "test", "test_schema")
    url = urlsplit(dsn)._replace(scheme="mysql+pymysql", path="/test", query="charset=utf8mb4")
    report = source / f"report-{url.port}.xml"
    printed = _run(
        *(sys.executable, "-m", "pytest", *_SQLALCHEMY_TESTS, "--backend-only", "--tb=line"),
        *("--maxfail=0", f"--dburi={url.geturl()}", f"--junitxml={report}"),
        directory=source,
        variables={"PYTHONPATH": str(source / "lib"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        check=False,
    )
    assert report.exists(), printed.decode()
    cases = list(ElementTree.parse(report).iter("testcase"))
    failed = {
        f"{case.get('classname', '').partition('_mysql+')[0]}.{case.get('name')}": end.get(
            "message", ""
        )
        for case in cases
        for end in (*case.iter("failure"), *case.iter("error"))
    }
    return sum(not len(case) for case in cases), failed


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_sqlalchemy(servers: tuple[str, str], tmp_path: Path) -> None:
    """Only tests that need MyISAM or MEMORY may fail on Boreal alone."""
    download = (sys.executable, "-m", "pip", "download", "--no-deps", "--no-binary=sqlalchemy")
    _run(*download, _SQLALCHEMY.replace("-", "=="), directory=tmp_path)
    with tarfile.open(tmp_path / f"{_SQLALCHEMY}.tar.gz") as archive:
        archive.extractall(tmp_path)
    (passed, failed), (passed_on_stock, failed_on_stock) = (
        _sqlalchemy_failures(tmp_path / _SQLALCHEMY, dsn) for dsn in servers
    )
    only_here = {name: failed[name] for name in failed.keys() - failed_on_stock.keys()}
    assert passed_on_stock > 1000
    refused = re.compile("(MyISAM|MEMORY) is disabled")
    assert {name: why for name, why in only_here.items() if not refused.search(why)} == {}
    assert passed + len(only_here) >= passed_on_stock
