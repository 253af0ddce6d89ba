"""Goal: only a complete MySQL 8.4 is accepted, and its account can run it wherever it is.

Method: the bundled installation, and scripts that print other servers' version lines.
"""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

import pytest

from boreal.engines.mysql.binaries import find_binaries
from boreal.engines.mysql.installation import BUNDLED, client_program, resolve
from boreal.errors import BadUsage
from boreal.system.accounts import Account
from tests.support.mysql_server import mysql_binaries, stock_mysql
from tests.support.services import needs_root


def _installation(home: Path, script: str, server: str = "bin/mysqld", *files: str) -> str:
    for name in (server, *files):
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(f"#!/bin/sh\n{script}\n")
    (home / server).chmod(0o755)
    return str(home)


def test_the_bundled_one_runs_where_it_is(tmp_path: Path) -> None:
    found = mysql_binaries()
    assert (found.origin, found.version) == (BUNDLED, "8.4.2")
    assert found.account == Account.unprivileged()
    assert (found.plugin_dir / "semisync_source.so").is_file()
    assert not found.tool("myisamchk").exists()
    assert client_program("mysqldump", str(found.home)) == found.tool("mysqldump")
    assert find_binaries(tmp_path / "unused", str(found.home)).home == found.home
    assert not (tmp_path / "unused").exists()
    assert resolve(None) == resolve(BUNDLED) == BUNDLED


@pytest.mark.parametrize(
    ("script", "told"),
    [
        ("echo $0 Ver 10.11.6-MariaDB-0+deb12u1 for debian", "MariaDB 10.11.6, whose redo"),
        ("echo $0 Ver 8.0.39 for Linux on x86_64", "MySQL 8.0.39, and"),
        ("echo $0 Ver 8.40.1 for Linux on x86_64", "MySQL 8.40.1, and"),
        ("echo $0 Ver 9.1.0 for Linux on x86_64", "MySQL 9.1.0, and"),
        ("echo $0 Ver 8.4.3 for Linux on x86_64", "not complete: there is no auth_socket.so"),
        ("echo hello", "is not MySQL"),
        ("echo libaio.so.1 is missing >&2; exit 127", "does not run: libaio"),
    ],
)
def test_another_server_is_refused(tmp_path: Path, script: str, told: str) -> None:
    with pytest.raises(BadUsage, match=f"{told}.*Give --mysql a MySQL 8.4"):
        resolve(_installation(tmp_path, script))


def test_a_directory_without_a_server_is_refused(tmp_path: Path) -> None:
    with pytest.raises(BadUsage, match="bin/mysqld is missing"):
        resolve(str(tmp_path))


def test_the_layout_of_a_debian_package_is_accepted(tmp_path: Path) -> None:
    files = ("lib/mysql/plugin/auth_socket.so", "share/mysql-8.4/english/errmsg.sys")
    home = _installation(tmp_path, "echo $0 Ver 8.4.3 for Linux", "sbin/mysqld", *files)
    assert resolve(home) == home


@needs_root
def test_a_damaged_copy_is_repaired(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    files = ("bin/mysqld", "lib/plugin/auth_socket.so", "share/mysql/english/errmsg.sys")
    home = _installation(tmp_path, "echo $0 Ver 8.4.3 for Linux", *files)
    with tempfile.TemporaryDirectory() as into:
        Path(into).chmod(0o755)
        copied = find_binaries(Path(into), home)
        for name in files:
            (copied.home / name).write_bytes(bytes(9))
            assert find_binaries(Path(into), home) == copied
            assert (copied.home / name).read_bytes() == Path(home, name).read_bytes()


@pytest.mark.long
@needs_root
def test_an_installation_out_of_reach_is_copied(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    closed = shutil.copytree(mysql_binaries().home, tmp_path / "mysql", symlinks=True)
    with pytest.raises(BadUsage, match="Use a --data-dir it can reach"):
        find_binaries(tmp_path / "engine", str(closed))
    with tempfile.TemporaryDirectory() as into:
        Path(into).chmod(0o755)
        copied = find_binaries(Path(into), str(closed))
        assert copied.home.parent == Path(into)
        assert find_binaries(Path(into), str(closed)) == copied
        with stock_mysql(engine=copied) as server:
            assert server.run("select @@plugin_dir") == [(f"{copied.plugin_dir}/",)]
