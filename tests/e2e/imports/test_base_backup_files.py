"""Goal: a base backup is imported without its configuration, or refused by name, and neither its
private copy nor that copy's server outlives the command.

Method: pg_basebackup of a stock server whose configuration and subscription point at a listener of
the test. Damaged copies must be refused. The command is killed while its server runs.
"""

from __future__ import annotations

import os
import pty
import select
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

import psutil
import pytest

from boreal.errors import BadUsage, CorruptData
from tests.e2e.imports.postgres_files import DATABASE, assert_imports, changed, check, client, fill
from tests.support.command import BOREAL
from tests.support.stock_postgres import stock_postgres
from tests.support.waiting import until


@pytest.fixture(scope="module")
def listener():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield listening


@pytest.fixture(scope="module")
def server(listener):
    peer = f"host=127.0.0.1 port={listener.getsockname()[1]}"
    with stock_postgres({"max_logical_replication_workers": "0"}) as running:
        fill(running)
        running.run(
            "create unlogged table cache as select 1",
            f"create subscription far connection '{peer}' publication p with (connect = off)",
            "alter subscription far enable",
            "create table locked (); begin; lock locked; prepare transaction 'undecided'",
            f"alter system set primary_conninfo = '{peer}'",
            "alter system set shared_preload_libraries = 'missing'",
            "alter database postgres set session_preload_libraries = 'missing'",
            database="postgres",
        )
        yield running


def back_up(server, path, *options):
    client(server, "pg_basebackup", "--checkpoint=fast", "--no-sync", f"--pgdata={path}", *options)
    return path


@pytest.fixture(scope="module")
def backup(server, tmp_path_factory):
    path = back_up(server, tmp_path_factory.mktemp("plain"), "--write-recovery-conf")
    yield path
    shutil.rmtree(path)


@pytest.fixture(autouse=True)
def temporary(fleet, monkeypatch):
    """$TMPDIR, where the server's account can reach it. Nothing may be left in it.

    Its path is too long for the address of a Unix socket.
    """
    with tempfile.TemporaryDirectory("-long" * 22) as name:
        Path(name).chmod(0o755)
        monkeypatch.setenv("TMPDIR", name)
        yield Path(name)
        assert not list(Path(name).glob("boreal-import-*"))


def test_a_tar_backup_is_imported_and_connects_nowhere(fleet, name, server, listener, tmp_path):
    path = back_up(server, tmp_path / "tars", "--format=tar", "-Zgzip:1", "--write-recovery-conf")
    said = assert_imports(fleet, name, server, path)
    assert "postgres: public.cache" in said
    assert "undecided" in said
    assert f"{DATABASE}: schema" in said
    assert select.select([listener], [], [], 0)[0] == []
    with changed(path / "pg_wal.tar.gz", None), pytest.raises(BadUsage, match="lacks its WAL"):
        check(fleet, path / "base.tar.gz")


def test_what_cannot_be_recovered_is_refused_by_name(fleet, backup):
    incremental = changed(backup / "backup_label", lambda text: text + b"INCREMENTAL FROM LSN: 0/1")
    with incremental, pytest.raises(BadUsage, match="pg_combinebackup"):
        check(fleet, backup)
    flipped = changed(backup / "base/1/1259", lambda pages: pages[:-1] + bytes([pages[-1] ^ 1]))
    with flipped, pytest.raises(CorruptData, match="base/1/1259"):
        check(fleet, backup)
    zeroed = changed(min(backup.glob("pg_wal/0*")), lambda wal: bytes(len(wal)))
    with zeroed, changed(backup / "backup_manifest", None), pytest.raises(CorruptData, match="WAL"):
        check(fleet, backup)
    link = backup / "pg_tblspc/16500"
    link.symlink_to("elsewhere")
    with pytest.raises(BadUsage, match=r"tablespaces.*elsewhere"):
        check(fleet, backup)
    link.unlink()


def test_a_killed_command_leaves_no_server_and_no_copy(fleet, name, backup, temporary):
    terminal, stdin = pty.openpty()  # so that it asks, and waits
    command = [BOREAL, "import", name, f"--data-dir={fleet.directory}", f"--from={backup}"]
    with subprocess.Popen(command, stdin=stdin, stdout=subprocess.PIPE) as process:
        try:
            assert any(b"left behind" in line for line in process.stdout)
            (lock_file,) = temporary.glob("*/copy/postmaster.pid")
            postmaster = psutil.Process(int(lock_file.read_text().split()[0]))
            assert postmaster.uids().effective != 0
        finally:
            process.kill()
            os.close(terminal)
            os.close(stdin)
    until(lambda: not any(temporary.iterdir()), "the copy to be removed")
    assert not postmaster.is_running() or postmaster.status() == psutil.STATUS_ZOMBIE


@pytest.mark.long
def test_a_missing_locale_is_named(fleet, server, tmp_path):
    set_locale = f"update pg_database set datctype = '{{}}' where datname = $${DATABASE}$$"
    server.run(set_locale.format("xx_XX.UTF-8"), database="template1")
    try:
        path = back_up(server, tmp_path / "one", "--format=tar", "-Zgzip:1", "--wal-method=fetch")
    finally:
        server.run(set_locale.format("C.UTF-8"), database="template1")
    with pytest.raises(BadUsage, match='locale "xx_XX'):
        check(fleet, path / "base.tar.gz")
