"""Goal: any PostgreSQL 16 runs, wherever its packagers put its parts; other versions are refused.

Method: the PyPI package's server as Debian packages it (`tests.support.packaged`) is run; for
the rest directories in miniature, whose `postgres` is a shell script.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from boreal.engines.postgres.installation import (
    BUNDLED,
    SYSTEM,
    Installation,
    bundled,
    lay_out,
    locate,
    resolve,
)
from boreal.errors import BadUsage
from tests.support.packaged import package
from tests.support.stock_postgres import stock_postgres


@pytest.fixture
def open_directory() -> Iterator[Path]:
    """A directory that every account can reach, unlike pytest's own."""
    path = Path(tempfile.mkdtemp(prefix="boreal-installation-", dir="/var/tmp"))
    path.chmod(0o755)
    yield path
    shutil.rmtree(path)


def put(home: Path, *files: str, version: str = "16.99 (Debian 16.99-1)") -> Path:
    for name in ("bin/postgres", *files):
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).touch()
    (home / "bin" / "postgres").write_text(f'#!/bin/sh\necho "postgres (PostgreSQL) {version}"\n')
    (home / "bin" / "postgres").chmod(0o755)
    return home


def test_debians_package_runs(open_directory: Path) -> None:
    home = package(open_directory / "usr")
    with stock_postgres(postgres=str(home)) as server:
        server.run("create role anna login", "create database hers owner anna")
        server.run("set role anna", "create extension vector", database="hers")
        rows = server.run("select '[1,2]'::vector <-> '[1,4]'", database="hers")
        assert rows == [(2.0,)]
        config = server.run("select setting from pg_config where name in ('SHAREDIR', 'PKGLIBDIR')")
        assert all(str(server.engine.home.parents[2]) in path for (path,) in config)


@pytest.mark.long
def test_a_conda_installation_is_relocated(open_directory: Path) -> None:
    installed = open_directory / "closed" / "installed"
    installed.parent.mkdir(mode=0o700)
    shutil.copytree(bundled().home, installed, symlinks=True)
    extension = installed / "share" / "extension"
    (extension / "postgis.control").write_text("default_version = '1'\nrelocatable = false\n")
    (extension / "postgis--1.sql").write_text("create function area() returns int return 1;")
    with stock_postgres(postgres=str(installed)) as server:
        # Where the files were before there may be nothing now, as in an image.
        shown = server.engine.run("initdb", "--show", f"--pgdata={open_directory}")
        assert f"share_path={server.engine.home}/" in shown
        server.run("set timezone = 'Europe/Berlin'")
        server.run("create role anna login", "create database hers owner anna")
        # Its script may execute functions, so users' of the same name are hidden from it.
        server.run(
            "set role anna",
            "create schema crowded; create function crowded.area() returns int return 2",
            "create schema gis; create function gis.area(int) returns int return 2",
            database="hers",
        )
        with pytest.raises(psycopg.errors.DuplicateFunction, match="extension's function area"):
            server.run("set role anna", "create extension postgis schema crowded", database="hers")
        server.run("set role anna", "create extension postgis schema gis", database="hers")
        assert server.run("select gis.area(), gis.area(0)", database="hers") == [(1, 2)]


@pytest.mark.parametrize("share", ["share", "share/postgresql", "../../../share/postgresql/16"])
def test_shared_files_are_found_where_packagers_put_them(tmp_path: Path, share: str) -> None:
    home = put(tmp_path / "lib/postgresql/16", f"{share}/postgres.bki", "lib/plpgsql.so")
    found = locate(home)
    assert found == Installation(home=home, version="16.99 (Debian 16.99-1)", share=share)
    places = {"bin/postgres", "lib/plpgsql.so", f"{share}/postgres.bki"}
    assert {*lay_out(found)} == places


@pytest.mark.parametrize("version", ["15.18 (Debian 15.18-0+deb12u1)", "19.0", "160.1"])
def test_another_version_is_refused(tmp_path: Path, version: str) -> None:
    put(tmp_path, "share/postgres.bki", version=version)
    with pytest.raises(BadUsage, match=r"PostgreSQL 1.*runs on versions 16, 17 and 18.*`bundled`"):
        resolve(str(tmp_path))


def test_what_is_no_postgresql_is_refused(tmp_path: Path) -> None:
    with pytest.raises(BadUsage, match="directory that contains bin/postgres"):
        resolve(str(tmp_path))
    put(tmp_path)
    with pytest.raises(BadUsage, match=r"no postgres\.bki"):
        resolve(str(tmp_path))
    (tmp_path / "bin" / "postgres").write_text("#!/bin/sh\necho no library >&2; exit 127\n")
    with pytest.raises(BadUsage, match="does not run: no library"):
        resolve(str(tmp_path))


def test_the_default_is_the_systems_if_there_is_one() -> None:
    installed = (SYSTEM / "bin" / "postgres").exists()
    assert resolve(None) == (str(SYSTEM) if installed else BUNDLED)
    assert resolve(BUNDLED) == BUNDLED
