"""Goal: a fleet's logs are unreadable without the master key, and whole with it: after a rotation,
a torn write, and the migration of what release 2.0.0 stored in plain text.

Method: real files of a fleet that runs no process.
"""

from __future__ import annotations

import io
import os
import random
import secrets
import sys

import pytest
from click.testing import CliRunner

from boreal.local import allocation, cluster, log_encryption, master_key
from boreal.local.fleet import KEY_FINGERPRINT
from boreal.local.processes import LocalProcesses
from boreal.operations.key_rotation import commit
from boreal.security import encrypted_log_file, log_key
from boreal.security.encrypted_output import MARK, decrypt_lines, encrypt_stderr
from boreal.security.log_key import UNREADABLE, LogKey
from boreal_cli.main import main
from tests.support.leaks import files_with

ROW = "Failing row contains (zebrafinch)\n"


@pytest.fixture
def fleet(tmp_path):
    config = allocation.create(tmp_path, postgres_port=5432)
    config.save()
    (tmp_path / "logs").mkdir(exist_ok=True)
    (tmp_path / "db-1" / "logs").mkdir(parents=True)
    return config.fleet


@pytest.fixture
def key(fleet):
    master_key.ensure_master_key(fleet)
    return LogKey.in_directory(fleet.directory)


@pytest.fixture
def log(fleet, monkeypatch):
    """Writes to standard error, as the process db-1 of that fleet."""

    def write(text):
        with monkeypatch.context() as patch:
            patch.setenv(log_key.VARIABLE, str(fleet.directory / log_key.FILE))
            patch.setattr(sys, "stderr", stream := io.StringIO())
            encrypt_stderr()
            sys.stderr.write(text)
        with (fleet.directory / "logs" / "db-1.log").open("a") as file:
            file.write(stream.getvalue())

    return write


def shown(fleet, *options):
    return CliRunner().invoke(main, ["logs", f"--data-dir={fleet.directory}", "db-1", *options])


def test_output_is_plain_until_the_fleet_has_an_encrypted_cluster(fleet, log):
    master_key.ensure_key_for_records(fleet.directory)
    log("before\n")
    assert (fleet.directory / "logs" / "db-1.log").read_text() == "before\n"
    master_key.ensure_master_key(fleet)
    log(f"first\n{ROW}")
    assert files_with(fleet.directory, "zebrafinch") == []
    assert shown(fleet).output == f"before\nfirst\n{ROW}"
    assert shown(fleet, "--lines=1").output == ROW


def test_without_the_master_key_a_log_is_written_and_not_shown(fleet, key, log):
    away = fleet.master_key_file.replace(fleet.directory / "away")
    log(ROW)
    refused = shown(fleet)
    assert refused.exit_code
    assert "--master-key FILE" in refused.output
    assert LocalProcesses(fleet.directory).last_lines("db-1") == [UNREADABLE]
    away.replace(fleet.master_key_file)
    assert shown(fleet).output == ROW


def test_after_a_rotation_only_the_new_key_opens_the_logs(fleet, key, log):
    log(ROW)
    former, new = fleet.master_key_file.read_text(), fleet.directory / "new"
    new.write_text(secrets.token_hex(32))
    commit(cluster.load(fleet.directory), new)
    fleet.master_key_file.unlink()
    assert shown(fleet).output == ROW
    new.write_text(former)
    assert shown(fleet).exit_code


def test_a_torn_line_loses_no_other(fleet, key, log):
    log("lost\n")
    path = fleet.directory / "logs" / "db-1.log"
    os.truncate(path, len(MARK) + 30)
    log(ROW)
    assert decrypt_lines(path.read_bytes(), key).endswith(ROW.encode())


def test_a_servers_log_reads_from_any_offset_what_any_run_appended(fleet, key):
    path, chance, text = fleet.directory / "error.log", random.Random(1), b""
    for size_bytes in (1, 4095, 4096, 10, 9000, 3278, 1):
        more = chance.randbytes(size_bytes)
        encrypted_log_file.append(path, more, LogKey(key.file))
        text += more
        assert encrypted_log_file.text_bytes(path.stat().st_size) == len(text)
    with path.open("rb") as file:
        for _ in range(200):
            offset, size_bytes = chance.randrange(len(text) + 5), chance.randrange(10_000)
            found = encrypted_log_file.read(file.fileno(), size_bytes, offset, key)
            assert found == text[offset : offset + size_bytes]


@pytest.mark.parametrize("torn_bytes", [1, 900, 950])
def test_a_torn_block_of_a_servers_log_loses_no_other(fleet, key, torn_bytes):
    path = fleet.directory / "error.log"
    encrypted_log_file.append(path, b"a" * 5000, key)
    os.truncate(path, path.stat().st_size - torn_bytes)
    encrypted_log_file.append(path, b"next\n", key)
    text = encrypted_log_file.read_all(path, key)
    assert text.startswith(b"a" * 4096)
    assert text.endswith(b"next\n")
    assert len(text) == max(5000 - torn_bytes, 4096) + 5


def test_the_plain_logs_of_release_2_0_are_encrypted_also_after_a_crash(fleet, monkeypatch):
    def crash(*_):
        raise KeyboardInterrupt

    directory = fleet.directory
    master_key.ensure_key_for_records(directory)
    fleet = cluster.load(directory).with_fleet(master_key=str(fleet.master_key_file)).fleet
    for name in ("db-1.log.1", "db-1.log", "aws.log"):
        (directory / "logs" / name).write_text(ROW)
    (directory / "logs" / "db-1.log.offset").write_text("34\n")
    (servers := directory / "db-1" / "logs" / "postgresql.log.3").write_text(ROW * 200)
    os.utime(servers, (1000, 1000))
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
        patch.setattr(log_encryption.encrypted_log_file, "encrypt_files", crash)
        master_key.record_master_key(fleet)
    master_key.record_master_key(fleet)
    assert files_with(directory, "zebrafinch") == []
    assert shown(fleet).output == ROW * 2
    assert (
        encrypted_log_file.read_all(servers, LogKey.in_directory(directory)) == ROW.encode() * 200
    )
    assert servers.stat().st_mtime == 1000


def test_the_log_key_is_given_up_only_with_the_master_key(fleet, key):
    servers = fleet.directory / "db-1" / "logs" / "postgresql.log"
    encrypted_log_file.append(servers, ROW.encode(), key)
    fleet.master_key_file.unlink()
    master_key.delete_orphaned_log_key(fleet)
    assert (key.file.exists(), servers.exists()) == (True, True)
    (fleet.directory / KEY_FINGERPRINT).unlink()
    master_key.delete_orphaned_log_key(fleet)
    assert (key.file.exists(), servers.exists()) == (False, False)
