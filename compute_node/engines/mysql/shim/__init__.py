"""The agent's side of the shim, a library that is LD_PRELOADed into a stock mysqld.

The shim makes the data directory a cache of the volume. Each C file or its header describes its
part. It has two Unix stream sockets to the agent, which must listen before mysqld starts:

- WAL, on a writer. The shim sends framed WAL. The agent answers with `VDL` whenever it advances.
- Pages. A `PAGE_REQUEST` is answered by `PAGE_STATUS`, and if that is 0, by the pages. There are
  several connections, and one of them stays idle.

mysqld exits at once when the agent closes the WAL connection or the idle one.
"""

from __future__ import annotations

import ctypes
import os
import struct
from collections.abc import Sequence
from dataclasses import dataclass, fields
from enum import IntEnum
from functools import cache
from pathlib import Path

from boreal.engines.mysql.items import NO_SPACE, PAGE_BYTES
from boreal.engines.mysql.volume_state import VolumeFile, VolumeState
from boreal.system import libraries
from boreal.system.accounts import Account
from compute_node.engines.mysql.shim import log_tables
from compute_node.engines.mysql.shim.start_reads import BlockRange

VDL = struct.Struct("<Q")
PAGE_REQUEST = struct.Struct("<IIII")
"""The format of a page request: file, tablespace, first block and block count.

With a count of 0, the first two are the high and low half of a durable LSN, to which the writer's
read point is to advance.
"""
PAGE_STATUS = struct.Struct("<I")

_LIBRARY = "boreal_mysql_shim"
_START_VARIABLE = "BOREAL_MYSQL_SHIM"
_START_FORMAT = 2
_START_HEADER = struct.Struct("<IIIIQQQQQ")
_START_FILE = struct.Struct("<IIQQ")
_START_RANGE = struct.Struct("<II")
_START, _COUNTERS = "shim.start", "shim.counters"


class _FileKind(IntEnum):
    """The kinds of files in the data directory, numbered as in the shim's names.h."""

    LOCAL = 0
    REDO = 1
    PLAIN = 2
    BINLOG = 3
    TABLESPACE = 4


@dataclass(frozen=True, slots=True)
class Counts:
    """The shim's counters since mysqld started, in the order of common.h."""

    wal_end: int
    """The LSN up to which WAL was sent to the agent."""
    redo_bytes: int
    file_bytes: int
    """The bytes written to files that are not tablespaces, mostly to the binlog."""
    durable_waits: int
    durable_wait_ns: int
    pages_flushed: int
    pages_logged: int
    """The flushed pages that were logged whole because redo does not account for their content.

    They are the first pages of files, and pages of index builds.
    """
    pending_redo_bytes: int
    """The redo that the shim now holds in memory for pages that are not flushed yet."""
    page_misses: int
    """The number of page requests that the shim sent to the agent."""
    pages_fetched: int
    fetch_ns: int
    fetch_failures: int
    ranges_to_prefetch: int
    """The number of block ranges given to `prepare` that the shim has not yet prefetched."""
    cached_bytes: int
    """The size of the local blocks that count toward the cache's limit."""
    changed_bytes: int
    """The part of `cached_bytes` that storage is not known to have. It never gets a reader's
    changes.
    """
    evicted_bytes: int


_COUNTS = struct.Struct(f"={len(fields(Counts))}Q")


class Counters:
    """Reads the shim's counters for the mysqld that was last prepared in `run_dir`."""

    def __init__(self, run_dir: Path) -> None:
        self._path = run_dir / _COUNTERS

    def read(self) -> Counts:
        """Return the current values of the shim's counters."""
        return Counts(*_COUNTS.unpack(self._path.read_bytes()))


def install(into: Path) -> Path:
    """Copy the shim into a directory that mysqld's account can read, and return the copy."""
    return libraries.install(_LIBRARY, into)


def is_volume_file(name: str) -> bool:
    """Whether a file, named relative to the data directory, belongs to the volume."""
    return _kind(name) >= _FileKind.PLAIN


def is_tablespace(name: str) -> bool:
    """Whether a file, named relative to the data directory, is a tablespace of the volume."""
    return _kind(name) == _FileKind.TABLESPACE


def is_volume_directory(name: str) -> bool:
    """Whether a directory, named relative to the data directory, belongs to the volume."""
    return bool(_library().boreal_is_volume_directory(os.fsencode(name)))


def prepare(
    *,
    library: Path,
    data_dir: Path,
    run_dir: Path,
    state: VolumeState,
    system_identifier: int,
    page_socket: Path,
    wal_socket: Path | None,
    account: Account,
    handover_socket: Path | None = None,
    prefetch: Sequence[BlockRange] = (),
    cache_bytes: int = 0,
) -> dict[str, str]:
    """Write what the shim reads at its start, and return the environment for one run of mysqld.

    The files of `state` must exist in `data_dir`, sparse and of their size. The WAL continues at
    `state.end`, and InnoDB's redo at `state.redo_sn`. Without `wal_socket`, writes stay local.
    The `Lease` of `page_socket` must exist. The shim creates `handover_socket`.
    """
    files = [x for _, x in sorted(state.files.items()) if not log_tables.is_log_file(x.name)]
    start = [
        _START_HEADER.pack(
            _START_FORMAT,
            len(files),
            len(prefetch),
            state.next_file,
            state.end,
            state.last_record,
            system_identifier,
            state.redo_sn,
            cache_bytes,
        )
    ]
    sockets = (page_socket, wal_socket, handover_socket)
    paths = (data_dir, run_dir / _COUNTERS, *sockets)
    start.extend(_string(path.absolute() if path else "") for path in paths)
    for file in files:
        start.append(_START_FILE.pack(file.number, file.space, file.size_bytes, _hole_blocks(file)))
        start.append(_string(file.name))
    start.extend(_START_RANGE.pack(*blocks) + _string(name) for name, *blocks in prefetch)
    _replace(run_dir / _START, b"".join(start), account)
    _replace(run_dir / _COUNTERS, bytes(_COUNTS.size), account)
    return {"LD_PRELOAD": str(library), _START_VARIABLE: str((run_dir / _START).absolute())}


def _hole_blocks(file: VolumeFile) -> int:
    # Nothing but zeros was written to a tablespace that has no id yet.
    is_empty = file.space == NO_SPACE and is_tablespace(file.name)
    return 0 if is_empty else -(-file.size_bytes // PAGE_BYTES)


def _string(text: Path | str) -> bytes:
    return os.fsencode(text) + b"\0"


def _replace(path: Path, content: bytes, account: Account) -> None:
    path.unlink(missing_ok=True)  # a former mysqld may still have it mapped
    path.write_bytes(content)
    account.own(path)


def _kind(name: str) -> _FileKind:
    return _FileKind(_library().boreal_file_kind(os.fsencode(name)))


@cache
def _library() -> ctypes.CDLL:
    """Load the shim as an ordinary library, to call its file name rules. It intercepts no I/O
    here.
    """
    library = libraries.load(_LIBRARY)
    library.boreal_is_volume_directory.restype = ctypes.c_bool
    return library
