"""Orphaned PostgreSQL processes of a data directory are killed, and similar ones are not."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from compute_node.engines.postgres.server.orphans import kill_orphans
from tests.support.waiting import until


@pytest.fixture
def sleepers() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def sleep(stack: ExitStack, program: Path, where: Path) -> subprocess.Popen[bytes]:
    where.mkdir(exist_ok=True)
    process = subprocess.Popen([program, "600"], cwd=where)
    stack.callback(process.wait)
    stack.callback(process.kill)
    return process


def copy_of_sleep(path: Path) -> Path:
    shutil.copy(shutil.which("sleep") or "/bin/sleep", path)
    return path


def assert_ended(*processes: subprocess.Popen[bytes]) -> None:
    """None runs its program now. The kernel lets them be reaped a moment later."""
    assert [each for each in processes if os.access(f"/proc/{each.pid}/exe", os.F_OK)] == []
    until(lambda: all(each.poll() is not None for each in processes), "their exit")


async def test_all_of_it_ends_and_nothing_else(tmp_path: Path, sleepers: ExitStack) -> None:
    postgres, other = copy_of_sleep(tmp_path / "postgres"), copy_of_sleep(tmp_path / "vi")
    pgdata = tmp_path / "pgdata"
    family = [sleep(sleepers, postgres, pgdata) for _ in range(3)]
    elsewhere = sleep(sleepers, postgres, tmp_path / "other")
    visitor = sleep(sleepers, other, pgdata)
    await kill_orphans(pgdata)
    assert_ended(*family)
    assert elsewhere.poll() is None
    assert visitor.poll() is None


async def test_it_is_found_in_a_directory_that_was_removed(
    tmp_path: Path, sleepers: ExitStack
) -> None:
    pgdata = tmp_path / "pgdata"
    process = sleep(sleepers, copy_of_sleep(tmp_path / "postgres"), pgdata)
    pgdata.rmdir()
    await kill_orphans(pgdata)
    assert_ended(process)


async def test_no_directory_is_no_trouble(tmp_path: Path) -> None:
    await kill_orphans(tmp_path / "never")
