"""Records what a stock MySQL does under the wide workload: all its redo, and versions of its pages.

The redo comes from InnoDB's own redo log archiving, so nothing of Boreal is in the server.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from boreal.concurrency.waiting import wait_until
from tests.support.mysql_server import StockMysql, stock_mysql
from tests.support.mysql_workload import Phase, Workload

PAGE_BYTES = 16384
_BLOCK_BYTES, _BLOCK_HEADER, _BLOCK_DATA = 512, 12, 496
_SETTINGS = {
    "gtid_mode": "ON",
    "enforce_gtid_consistency": "ON",
    "sync_binlog": "0",
    "performance_schema": "OFF",
    "innodb_doublewrite": "OFF",
    "innodb_flush_method": "nosync",
    "innodb_max_dirty_pages_pct": "0",
    "innodb_max_dirty_pages_pct_lwm": "0",
    "innodb_purge_rseg_truncate_frequency": "1",
}

PageId = tuple[int, int]
"""Space id and page number."""


@dataclass(frozen=True)
class Version:
    page: bytes
    phase: str
    logged: bool
    """Whether all changes since the version before have redo."""


@dataclass
class Capture:
    redo_sn: int = 0
    """Where `redo` begins, at the start of a mini-transaction."""
    redo: bytes = b""
    versions: dict[PageId, list[Version]] = field(default_factory=dict)


def capture(rounds: Sequence[Sequence[Phase]], *, seed: int, scale: int) -> Capture:
    """Run the phases, and note the pages before the first round and after each."""
    result = Capture()
    with stock_mysql(_SETTINGS) as server, server.connect() as connection:
        archive = server.data.with_name("archive")
        archive.mkdir(mode=0o700)
        server.engine.account.own(archive)
        work = Workload(connection, seed, scale)
        work.sql("set global innodb_redo_log_archive_dirs = %s", f"all:{archive}")
        work.script("do innodb_redo_log_archive_start('all')", "create database d", "use d")
        _note_pages(result, server, "start", logged=False)
        for phases in rounds:
            for phase in phases:
                phase.run(work)
            name = ", ".join(phase.name for phase in phases)
            _note_pages(result, server, name, logged=all(phase.logged for phase in phases))
        work.sql("do innodb_redo_log_archive_stop()")
        (file,) = archive.iterdir()
        result.redo_sn, result.redo = _payload(file.read_bytes())
    return result


def _note_pages(result: Capture, server: StockMysql, phase: str, *, logged: bool) -> None:
    wait_until(
        lambda: server.run("show global status like 'Innodb_buffer_pool_pages_dirty'")[0][1] == "0",
        timeout_s=120,
        otherwise=lambda: TimeoutError("InnoDB did not flush its pages"),
    )
    for pattern in ("ibdata1", "undo_*", "**/*.ibd"):
        for file in server.data.glob(pattern):
            for page_id, page in _pages(file):
                versions = result.versions.setdefault(page_id, [])
                if not versions or versions[-1].page != page:
                    versions.append(Version(page, phase, logged))


def _pages(file: Path) -> Iterator[tuple[PageId, bytes]]:
    content = file.read_bytes()
    while (again := file.read_bytes()) != content:  # a read beside a write can be torn
        content = again
    (space,) = struct.unpack_from(">I", content, 34)
    for number in range(len(content) // PAGE_BYTES):
        page = content[number * PAGE_BYTES : (number + 1) * PAGE_BYTES]
        if any(page[16:24]):
            yield (space, number), page


def _payload(archive: bytes) -> tuple[int, bytes]:
    """The redo without block headers, from the first mini-transaction on. A block may repeat."""
    blocks: dict[int, bytes] = {}
    first: tuple[int, int] | None = None
    for at in range(0, len(archive), _BLOCK_BYTES):
        number, length, first_group = struct.unpack_from(">IHH", archive, at)
        if length == 0:
            continue
        number = (number & 0x7FFFFFFF) - 1
        if first is None and first_group:
            first = number, first_group - _BLOCK_HEADER
        if first is not None:
            blocks[number] = archive[at + _BLOCK_HEADER : at + length][:_BLOCK_DATA]
    assert first is not None
    assert list(blocks) == list(range(first[0], first[0] + len(blocks))), "the archive has a gap"
    return first[0] * _BLOCK_DATA + first[1], b"".join(blocks.values())[first[1] :]
