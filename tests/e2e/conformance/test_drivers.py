"""Goal: each driver of docs/connecting.md connects with TLS, if it is used as its row says.

Method: a cluster of each engine that requires TLS. A small program for each driver prints its
session's TLS version, given the output of `boreal dsn`, and under `boreal exec`.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import psycopg
import pymysql
import pytest

from boreal.engines.postgres.installation import client_program
from boreal.local.cluster import directory_of
from boreal.names import IN_IMAGE_VARIABLE
from tests.e2e.local import LocalCluster
from tests.e2e.mysql.cluster import connect
from tests.support import npm
from tests.support.services import require, unavailable
from tests.support.waiting import TIMEOUT_S

PROGRAMS = Path(__file__).with_name("drivers")
DEBIAN_GO_PATH = Path("/usr/share/gocode")
TLS_VERSION = {
    "postgres": "select version from pg_stat_ssl where pid = pg_backend_pid()",
    "mysql": "show session status like 'Ssl_version'",
}


@pytest.fixture(scope="module")
def of_engine(fleet):
    clusters = {}
    for engine, option in (("postgres", "--engine-version=17"), ("mysql", "--engine=mysql")):
        fleet.boreal("create", f"tls-{engine}", option, "--pause-after=never")
        clusters[engine] = LocalCluster(directory_of(fleet.directory, f"tls-{engine}"))
    yield clusters
    for engine in clusters:
        fleet.boreal("drop", f"tls-{engine}", "--yes")


@pytest.fixture(scope="module")
def javascript(tmp_path_factory):
    return npm.installed(PROGRAMS, tmp_path_factory.mktemp("javascript")) / "query.js"


@pytest.fixture(scope="module")
def other_python(tmp_path_factory):
    """The command for a Python that also has the drivers that Boreal's tests lack."""
    require("mariadb_config", "pkg-config")  # mysqlclient is compiled
    directory, uv = tmp_path_factory.mktemp("python"), Path(sys.executable).with_name("uv")
    packages = ("django", "dj-database-url", "mysqlclient", "aiomysql", "greenlet")
    target = (f"--python={sys.executable}", f"--target={directory}")
    printed([uv, "pip", "install", *target, *packages], CFLAGS="")  # -Werror is for Boreal's C
    return ("env", f"PYTHONPATH={directory}", sys.executable)


def printed(command, **variables):
    done = subprocess.run(
        command,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def assert_connects(cluster, *program):
    command = [*map(str, program), TLS_VERSION[cluster.config.engine]]
    assert printed(command, DATABASE_URL=cluster.boreal("dsn").strip()) == "TLSv1.3"
    boreal = Path(sys.executable).with_name("boreal")
    for options in ((), ("--addresses",)):
        under_exec = [boreal, "exec", f"--data-dir={cluster.directory}", *options, "--", *command]
        assert printed(under_exec) == "TLSv1.3"


def test_psql(of_engine):
    script = '"$0" "$DATABASE_URL" --no-psqlrc -Atc "$1"'
    assert_connects(of_engine["postgres"], "sh", "-c", script, client_program("psql"))


@pytest.mark.parametrize(
    ("engine", "driver"),
    [
        ("postgres", "psycopg"),
        ("postgres", "asyncpg"),
        ("mysql", "sqlalchemy_pymysql"),
        pytest.param("postgres", "sqlalchemy", marks=pytest.mark.long),
    ],
)
def test_python(of_engine, engine, driver):
    assert_connects(of_engine[engine], sys.executable, PROGRAMS / "query.py", driver)


@pytest.mark.long
@pytest.mark.parametrize(
    ("engine", "driver"),
    [
        ("postgres", "django"),
        ("postgres", "sqlalchemy_asyncpg"),
        ("mysql", "django_mysqlclient"),
        ("mysql", "django_pymysql"),
        ("mysql", "sqlalchemy"),  # whose default driver is mysqlclient
        ("mysql", "sqlalchemy_aiomysql"),
    ],
)
def test_python_with_other_packages(of_engine, other_python, engine, driver):
    assert_connects(of_engine[engine], *other_python, PROGRAMS / "query.py", driver)


@pytest.mark.long
@pytest.mark.parametrize(
    ("engine", "driver"),
    [
        *(("postgres", x) for x in ("pg", "prisma-pg", "sequelize", "typeorm", "slonik")),
        *(("mysql", x) for x in ("mysql2", "sequelize", "typeorm")),
    ],
)
def test_javascript(of_engine, javascript, engine, driver):
    assert_connects(of_engine[engine], "node", javascript, driver)


@pytest.mark.long
@pytest.mark.parametrize(
    ("engine", "driver", "query"),
    [
        ("postgres", "pg", "sslmode=no-verify"),
        ("postgres", "prisma-pg", "sslmode=no-verify"),
        ("mysql", "mysql2", 'ssl={"rejectUnauthorized":false}'),
        ("mysql", "prisma-mariadb", "ssl=true"),
    ],
)
def test_the_manual_s_other_queries(of_engine, javascript, engine, driver, query):
    cluster = of_engine[engine]
    variables = {"DATABASE_URL": f"{cluster.dsn.partition('?')[0]}?{query}"}
    if driver == "prisma-mariadb":
        variables["NODE_EXTRA_CA_CERTS"] = str(cluster.config.fleet.authority)
    assert printed(["node", javascript, driver, TLS_VERSION[engine]], **variables) == "TLSv1.3"


@pytest.mark.long
def test_pgx(of_engine, tmp_path):
    require("go")
    if not (DEBIAN_GO_PATH / "src/github.com/jackc/pgx").exists():
        unavailable("needs Debian's golang-github-jackc-pgx-v4-dev")
    source, program = shutil.copy(PROGRAMS / "query.go", tmp_path), tmp_path / "query"
    variables = {"GOPATH": str(DEBIAN_GO_PATH), "GOCACHE": str(tmp_path / "cache")}
    printed(["go", "build", "-o", program, source], GO111MODULE="off", **variables)
    assert_connects(of_engine["postgres"], program)


@pytest.mark.parametrize(
    ("engine", "keys"), [("postgres", ["sslrootcert"]), ("mysql", ["ssl", "ssl_ca"])]
)
def test_the_query_is_the_one_that_the_manuals_rows_are_for(of_engine, engine, keys):
    cluster = of_engine[engine]
    query = dict(parse_qsl(urlsplit(cluster.dsn).query))
    assert list(query) == keys
    assert query[keys[-1]] == str(cluster.config.fleet.authority)
    assert query.get("ssl") in {None, '{"rejectUnauthorized":false}'}


def test_a_program_can_replace_what_follows_the_last_slash(of_engine):
    cluster = of_engine["postgres"]
    other = f"{cluster.dsn.rpartition('/')[0]}/template1"
    assert cluster.query("select current_database()", other) == [("template1",)]


def test_in_the_image_the_string_names_no_file(of_engine, monkeypatch):
    cluster = of_engine["postgres"]
    with_file = cluster.dsn
    monkeypatch.setenv(IN_IMAGE_VARIABLE, "1")
    assert with_file.startswith(f"{cluster.dsn}?sslrootcert=")


def test_a_connection_without_tls_is_refused_with_the_parameter(of_engine):
    with pytest.raises(psycopg.OperationalError, match=r"set the parameter rds\.force_ssl"):
        of_engine["postgres"].connect(sslmode="disable")
    with pytest.raises(pymysql.OperationalError, match=r"3159.*require_secure_transport"):
        connect(of_engine["mysql"].dsn, ssl_disabled=True)
