"""Goal: files that may hold a wrong page are never reused after a restart.

Method: the real shim writes and counts its writes; then each precondition is broken in turn.
"""

from __future__ import annotations

import shutil
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import google_crc32c
import pytest

from boreal.errors import CorruptData
from boreal.system.accounts import Account
from boreal.types import InstanceName, Lsn, VolumeId
from compute_node.config import ComputeConfig
from compute_node.engines.postgres import shim
from compute_node.engines.postgres.cache_reuse.changes import Changes
from compute_node.engines.postgres.cache_reuse.files import move_unchanged
from compute_node.engines.postgres.cache_reuse.record import (
    claim,
    create_write_counters,
    mark_reusable,
    note_file_change,
)
from compute_node.engines.postgres.pages.invalidations import InvalidationCounter
from compute_node.lease import Lease
from tests.support.compute_node.shim_driver import Driver
from tests.support.file_damage import DAMAGES, zeroed

VOLUME = VolumeId("vol-1")
WRITE = "result = libc.pwrite(opened('base/5/100'), b'x' * 8192, 8192, ctypes.c_long(0))"


@pytest.fixture
def config(driver: Driver) -> ComputeConfig:
    """Of a serving incarnation, with its last checkpoint at 800."""
    made = ComputeConfig(
        name=InstanceName("db-1"), data_dir=driver.data, engine_dir=driver.data, host="",
        control="", port=0, postgres_port=0, master_password="",
    )  # fmt: skip
    made.run_dir.mkdir()
    (made.pgdata / "global").mkdir(parents=True)
    (made.pgdata / "base").mkdir()
    control = struct.pack("<8xI28xQ240x", 1300, 800)
    control += struct.pack("<I", google_crc32c.value(control))
    (made.pgdata / "global" / "pg_control").write_bytes(control)
    InvalidationCounter(made.page_socket, Account.current()).close()
    create_write_counters(made, Account.current())
    mark_reusable(made, VOLUME, Lsn(400))
    driver.variables[shim.SOCKET_VARIABLE] = str(made.page_socket)
    driver.relation("base/5/100", 2)
    return made


@pytest.fixture(autouse=True)
def lease(config: ComputeConfig) -> Iterator[Lease]:
    with closing(Lease(config.page_socket, Account.current())) as made:
        yield made


async def test_a_readers_files_reach_to_the_record_in_flight(
    driver: Driver, config: ComputeConfig
) -> None:
    await driver.run(WRITE)
    span = claim(config, VOLUME)
    assert (span.complete, span.max_lsn) == (800, 1040)
    with pytest.raises(FileNotFoundError):  # a failed start leaves no record
        claim(config, VOLUME)


async def test_a_writers_files_must_rest_on_durable_wal(
    driver: Driver, config: ComputeConfig, lease: Lease
) -> None:
    await driver.run(f"become_writer()\n{WRITE}")
    lease.durable(Lsn(1999))
    with pytest.raises(CorruptData, match="never became durable"):
        claim(config, VOLUME)
    mark_reusable(config, VOLUME, Lsn(400))
    lease.durable(Lsn(2000))
    assert claim(config, VOLUME).max_lsn == 2000


async def test_half_a_page_prevents_reuse(driver: Driver, config: ComputeConfig) -> None:
    full = "import resource; resource.setrlimit(resource.RLIMIT_FSIZE, (4096, 4096))"
    assert await driver.run(f"{full}\n{WRITE}") == 4096
    with pytest.raises(CorruptData, match="interrupted"):
        claim(config, VOLUME)


def test_an_interrupted_eviction_prevents_reuse(config: ComputeConfig) -> None:
    invalidations = InvalidationCounter(config.page_socket, Account.current())
    with (
        closing(invalidations),
        invalidations.evicting(),
        pytest.raises(CorruptData, match="interrupted"),
    ):
        claim(config, VOLUME)


def test_files_are_valid_for_one_volume_and_in_one_place(
    config: ComputeConfig, tmp_path: Path
) -> None:
    copy = shutil.copytree(config.data_dir, tmp_path / "copy")
    with pytest.raises(CorruptData, match="another volume, directory"):
        claim(replace(config, data_dir=copy), VOLUME)
    with pytest.raises(CorruptData, match="another volume"):
        claim(config, VolumeId("vol-2"))


@pytest.mark.parametrize("suffix", [".writes", ".lease"])
async def test_zeroed_counters_prevent_reuse(
    driver: Driver, config: ComputeConfig, lease: Lease, suffix: str
) -> None:
    await driver.run(f"become_writer()\n{WRITE}")
    lease.durable(Lsn(1999))
    zeroed(config.page_socket.with_suffix(suffix))
    with pytest.raises(CorruptData, match="zeroed"):
        claim(config, VOLUME)


def test_a_clock_set_back_prevents_reuse(config: ComputeConfig) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: 2**63)
        note_file_change(config)
    with pytest.raises(CorruptData, match="clock"):
        claim(config, VOLUME)


@pytest.mark.parametrize(
    "change",
    [
        WRITE,
        "result = libc.posix_fallocate(opened('base/5/100'), *map(ctypes.c_long, (16384, 8192)))",
        (
            "zeros = ctypes.create_string_buffer(8192)\n"
            "part = (ctypes.c_size_t * 2)(ctypes.addressof(zeros), 8192)\n"
            "result = libc.pwritev(opened('base/5/100'), part, 1, ctypes.c_long(16384))"
        ),
    ],
    ids=["pwrite", "posix_fallocate", "pwritev"],
)
async def test_the_servers_own_changes_are_noted(
    driver: Driver, config: ComputeConfig, change: str
) -> None:
    before_ns = time.time_ns()
    await driver.run(change)
    changed_ns = (driver.data / "base/5/100").stat().st_ctime_ns
    assert claim(config, VOLUME).changed_ns >= max(before_ns, changed_ns)


def older(path: Path) -> Path:
    return path.parents[2] / "older" / path.name


def copied_over(path: Path) -> None:
    shutil.copy2(older(path), path)


def renamed_over(path: Path) -> None:
    older(path).replace(path)


def directory_swapped(path: Path) -> None:
    shutil.rmtree(path.parent)
    older(path).parent.rename(path.parent)


@pytest.mark.parametrize("damage", [*DAMAGES, copied_over, renamed_over, directory_swapped])
def test_only_the_file_that_another_program_changed_is_dropped(
    config: ComputeConfig, tmp_path: Path, damage: Callable[[Path], None]
) -> None:
    new, cached, missing = tmp_path / "new", b"x" * 32768, bytes(32768)
    for name in ("older/100", "base/5/100", "base/6/100", "base/6/101"):
        for path, content in ((config.pgdata / name, cached), (new / name, missing)):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
    note_file_change(config)
    changed_ns = claim(config, VOLUME).changed_ns
    while new.stat().st_ctime_ns <= changed_ns:  # the file system's clock may be a tick behind
        new.touch()
    damage(config.pgdata / "base/5/100")
    move_unchanged(config.pgdata, new, Changes(Lsn(800)), changed_ns)
    assert [path.read_bytes() for path in sorted(new.glob("base/*/*"))] == [missing, cached, cached]


def index_page(state: int, page_id: int = 0) -> bytes:
    """A leaf with one item; of a B-tree, unless it ends in the id of another kind."""
    head = struct.pack("<12xHHH6xI", 28, 8160, 8176, 8160 | state << 15 | 16 << 17)
    return head.ljust(8176, b"\0") + struct.pack("<12xHH", 1, page_id)


async def test_redo_sees_no_index_tuple_as_dead(driver: Driver) -> None:
    normal, dead, gist = 1, 3, 0xFF81
    (driver.data / "base/5/100").write_bytes(index_page(dead) + index_page(dead, gist))
    read = await driver.run(
        "fd = opened('base/5/100')\n"
        "result = [pread(fd, 8192, 0), pread(fd, 8192, 8192)]\n"
        "become_writer()\n"
        "result.append(pread(fd, 8192, 0))"
    )
    expected = [index_page(normal), index_page(dead, gist), index_page(dead)]
    assert list(map(bytes.fromhex, read)) == expected
