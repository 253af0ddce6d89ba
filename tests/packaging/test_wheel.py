"""`pip install` gives the whole product: from a wheel or a git URL, Boreal starts with contrib.

Each case installs into a fresh venv of conda-forge's newest supported Python, and runs as an
ordinary user, with an empty cache and no compiler on PATH. The git URL is therefore built with
ziglang. Needs PyPI and conda-forge.
"""

import shlex
import subprocess
from contextlib import contextmanager

import pytest

from tests.packaging.installing import (
    as_ordinary_user,
    conda_python,
    run,
    run_own_tests,
    scratch_directory,
)
from tests.support.manual import run_page
from tests.support.ports import free_ports

pytestmark = pytest.mark.timeout(1800)

NEWEST_PYTHON = "3.14"
MYSQL_CASE = (
    "tests/smoke/test_engines.py::test_no_commit_is_lost_with_a_zone_and_then_the_writer[mysql]"
)


def install_the_warehouse_as_advised(user):
    advice = "from boreal.installation import extras; print(extras.install_command('warehouse'))"
    run(*shlex.split(run("python", "-c", advice, **user)), "--no-compile", **user)


@pytest.fixture(scope="module", params=["wheel", pytest.param("git_url", marks=pytest.mark.long)])
def user(request):
    """The options to run programs as a user who has installed Boreal, outside the checkout."""
    requirement = request.getfixturevalue(request.param)
    with scratch_directory() as home:
        user = as_ordinary_user(home)
        run(conda_python(NEWEST_PYTHON), "-m", "venv", "venv", **user)
        run("pip", "install", "--no-compile", f"boreal[aws-cli] @ {requirement}", **user)
        yield user


@contextmanager
def running_fleet(user):
    writer, reader = free_ports(2)
    try:
        ports = (f"--port={writer}", f"--reader-port={reader}")
        run("boreal", "up", "--postgres=bundled", *ports, **user)
        yield
    finally:
        run("boreal", "delete", "--yes", **user)


def test_an_installed_boreal_starts_and_has_its_extensions(user):
    with running_fleet(user):
        query = (
            "create extension pgcrypto; create extension vector; "
            "select length(digest('x', 'sha256')), '[1,2]'::vector <-> '[1,4]', "
            "current_setting('rds.force_ssl') is not null"  # defined by Boreal's extension
        )
        assert "32|2|t" in run("boreal", "psql", "--", "-At", "-c", query, **user)
        packaged = "create extension pg_repack; create table t (id int primary key)"
        run("boreal", "psql", "--", "-c", packaged, **user)
        run("boreal", "pg_repack", "--no-superuser-check", "--table=t", **user)
        assert list(user["cwd"].glob("venv/**/boreal_libraries/extensions/licenses/pg_repack-*/*"))
        run("pip", "uninstall", "--yes", "duckdb", **user)  # in `long`, another test installs it
        create = ("boreal", "integration", "create")
        refused = subprocess.run(create, capture_output=True, text=True, check=False, **user)
        assert refused.returncode == 2
        assert "install them with: " in refused.stderr
    (downloaded,) = user["cwd"].glob(".cache/boreal/postgresql-*/bin/postgres")
    assert "postgresql-17." in str(downloaded)


def test_an_installed_boreal_searches_its_manual(user):
    assert "boreal docs connecting#" in run("boreal", "docs", "--search", "drivers", **user)


@pytest.mark.long
def test_the_tutorial_runs(user):
    with running_fleet(user):
        run_page("tutorial.md", **user)


@pytest.fixture(scope="module")
def home(user):
    """The user's directory, with what Boreal's tests need installed."""
    home = user["cwd"]
    tools = ("pytest", "pytest-asyncio", "pytest-timeout", "hypothesis", "boto3")
    run("pip", "install", "--no-compile", *tools, **user)
    return home


@pytest.mark.long  # in short, on the checkout's build: tests/smoke/test_engines.py
def test_mysql_loses_no_commit_on_the_installation(home):
    assert "1 passed" in run_own_tests(home, MYSQL_CASE)


@pytest.mark.long
def test_the_smoke_suite_passes_with_the_warehouse_installed_as_advised(user, home):
    install_the_warehouse_as_advised(user)
    assert " passed" in run_own_tests(home, "tests/smoke")
