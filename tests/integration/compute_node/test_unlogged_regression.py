"""Goal: an unlogged table behaves as on a stock server, in all that PostgreSQL's own tests try.

Method: downloads PostgreSQL's regression suite, makes every table unlogged, and runs its scripts on
a server with Boreal's extension and on one without. Their outputs are compared with each other, so
it does not matter that the suite's C functions are missing.
"""

from __future__ import annotations

import difflib
import hashlib
import io
import os
import re
import subprocess
import tarfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import urlopen

import pytest

from boreal.engines.majors import MAJORS
from compute_node.engines.postgres import extension
from compute_node.engines.postgres.server import unlogged
from tests.support.stock_postgres import laid_out, stock_postgres
from tests.support.waiting import TIMEOUT_S

pytestmark = pytest.mark.long

MAJOR = MAJORS[18]  # Debian has the source of its bundled version
VERSION = MAJOR.bundled  # a later suite would crash the stock server, with bugs that it has
SHA256 = "555610c24d53e4316da5b7d3fc25c279d96856d5e0e23ee308c328c5fa881d9f"
MIRROR = os.environ.get("BOREAL_DEBIAN_MIRROR") or "https://deb.debian.org/debian"
URLS = (
    f"{MIRROR.rstrip('/')}/pool/main/p/postgresql-18/postgresql-18_{VERSION}.orig.tar.bz2",
    f"https://ftp.postgresql.org/pub/source/v{VERSION}/postgresql-{VERSION}.tar.bz2",
)
SCRIPT_TIMEOUT_S = 600
CREATE_TABLE = re.compile(rb"(?i)\bcreate\s+table\b(?![^;]*\bpartition\s+by\s+(range|list|hash))")
"""Matches CREATE TABLE, except of a partitioned table, which this version cannot make unlogged."""

OTHER_DIFFERENCES = {
    # A superuser does not write to users' tables, and runs their functions with their rights.
    "cluster": 96,
    "merge": 1471,
    "privileges": 10383,
    "psql": 4,
    "rowsecurity": 2420,
    "foreign_key": 2,
    "triggers": 4,
    "updatable_views": 644,
    "vacuum": 2,
    # For that, it does not inline functions.
    "join": 8,
    "rangefuncs": 82,
    "alter_table": 12,  # a new unlogged table's file number is not its OID
    "publication": 42,  # the order of rows without ORDER BY
    "subscription": 36,  # one has synchronous_commit = on
}
"""The most lines of a script's output that the extension changes on purpose."""
CHECKED_LAST = re.compile(
    r"ERROR:  (constraints on permanent tables may|cannot add relation \S+ to publication)"
)
"""The errors that the extension raises at the end of a statement, so that another can precede."""


def download():
    reasons = []
    for url in URLS:
        try:
            with urlopen(url, timeout=TIMEOUT_S) as response:
                content = response.read()
        except OSError as error:
            reasons.append(f"{url}: {error}")
            continue
        assert hashlib.sha256(content).hexdigest() == SHA256, url
        return content
    pytest.fail("; ".join(reasons))


@pytest.fixture
def directory():
    """Unlike `tmp_path`, it is open to PostgreSQL's account."""
    with TemporaryDirectory(prefix="boreal-regress-") as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
def suite(directory):
    place = f"postgresql-{VERSION}/src/test/regress"
    with tarfile.open(fileobj=io.BytesIO(download()), mode="r|bz2") as archive:
        members = (member for member in archive if member.name.startswith(place))
        archive.extractall(directory, members, filter="data")
    for script in (directory / place).glob("sql/*.sql"):
        script.write_bytes(CREATE_TABLE.sub(b"CREATE UNLOGGED TABLE", script.read_bytes()))
    return directory / place


def run_script(server, suite, name):
    """Return the lines of a script's output, in the environment that pg_regress gives it."""
    environment = {
        "PG_ABS_SRCDIR": str(suite),
        "PG_ABS_BUILDDIR": str(server.data),
        "PG_LIBDIR": str(suite),
        "PG_DLSUFFIX": ".so",
        "PGAPPNAME": f"pg_regress/{name}",
        "PGHOST": str(server.socket_directory),
        "PGUSER": "postgres",
        "PGDATABASE": "regression",
        "PGTZ": "America/Los_Angeles",
        "PGDATESTYLE": "Postgres, MDY",
        "PGOPTIONS": "-c intervalstyle=postgres_verbose",
    }
    done = subprocess.run(
        [server.engine.tool("psql"), "--no-psqlrc", "--echo-all", "--quiet"],
        input=(suite / f"sql/{name}.sql").read_bytes(),
        env=server.engine.environment(environment),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        cwd="/",
        timeout=SCRIPT_TIMEOUT_S,
        check=True,
        **server.engine.account.popen_arguments(),
    )
    output = done.stdout.decode(errors="replace")
    return output.replace(str(server.socket_directory), "").splitlines()


def differing_lines(expected, got):
    matcher = difflib.SequenceMatcher(None, expected, got)
    for kind, start, end, got_start, got_end in matcher.get_opcodes():
        lost, added = expected[start:end], got[got_start:got_end]
        both_fail = kind == "replace" and CHECKED_LAST.match(lost[0]) and "ERROR:" in added[0]
        if kind != "equal" and not both_fail:
            yield from (f"{start + 1}: - {line}" for line in lost)
            yield from (f"{start + 1}: + {line}" for line in added)


def test_the_regression_suite_gets_a_stock_servers_answers(directory, suite):
    engine = laid_out(MAJOR.bundled)
    settings = MAJOR.settings | {"wal_level": "logical"}
    library = settings | {"shared_preload_libraries": str(extension.install(directory, MAJOR))}
    schedule = (suite / "parallel_schedule").read_text()
    names = " ".join(re.findall(r"^test: (.*)", schedule, re.MULTILINE)).split()
    differences = []
    with (
        stock_postgres(settings, binaries=engine) as stock,
        # With that variable, the C library overwrites the memory that is freed.
        stock_postgres(library, binaries=engine, environment={"MALLOC_PERTURB_": "85"}) as ours,
        ThreadPoolExecutor() as pool,
    ):
        for server in (stock, ours):
            server.run("create database regression")
            (server.data / "results").mkdir()
            engine.account.own(server.data / "results")
        for name in names:
            runs = [pool.submit(run_script, server, suite, name) for server in (stock, ours)]
            expected, got = (run.result() for run in runs)
            lines = [f"{name}:{line}" for line in differing_lines(expected, got)]
            if len(lines) > OTHER_DIFFERENCES.get(name, 0):
                differences += lines
            assert not unlogged.init_forks(ours.data), name
        assert unlogged.init_forks(stock.data)
    assert not differences, "\n".join(differences)
