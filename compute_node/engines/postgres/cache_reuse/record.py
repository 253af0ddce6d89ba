"""What a life leaves beside its relation files, and whether the next one may trust them."""

from __future__ import annotations

import struct
from dataclasses import dataclass
from pathlib import Path

from boreal.engines.postgres.binaries import Account
from boreal.errors import CorruptData
from boreal.names import CACHE_RECORD
from boreal.types import Lsn, VolumeId, record_end_before
from compute_node.config import ComputeConfig
from compute_node.engines.postgres.pages.invalidations import ended_evicting
from compute_node.engines.postgres.server import control_file
from compute_node.lease import last_durable

_WRITES = struct.Struct("=QQ")
"""`writes` of shim/kept.c."""
_BOOT = Path("/proc/sys/kernel/random/boot_id")


@dataclass(frozen=True, slots=True, kw_only=True)
class Span:
    """Relation files have every change below `complete`, and none past `reach`."""

    complete: Lsn
    reach: Lsn


def open_account(config: ComputeConfig, account: Account) -> None:
    """Have the shim account for its writes. Before PostgreSQL starts."""
    _writes(config).write_bytes(bytes(_WRITES.size))
    account.own(_writes(config))


def vouch(config: ComputeConfig, volume: VolumeId, redo: Lsn) -> None:
    """This life, which began to replay at `redo`, serves: its files are worth keeping."""
    # The identity last: half a record matches nothing.
    (config.data_dir / CACHE_RECORD).write_text(f"{redo} {_identity(config, volume)}")


def claim(config: ComputeConfig, volume: VolumeId) -> Span:
    """What the files of the last life hold, of which no process is left. It is told once.

    CorruptData or OSError: why they are not to be trusted.
    """
    record = config.data_dir / CACHE_RECORD
    began, _, identity = record.read_text(errors="replace").partition(" ")
    record.unlink()
    writes = _writes(config).read_bytes()
    if identity != _identity(config, volume) or not began.isdecimal():
        raise CorruptData("they are of another volume, directory or boot of the machine")
    unfinished, reach = _WRITES.unpack(writes) if len(writes) == _WRITES.size else (1, 0)
    if unfinished or ended_evicting(config.page_socket):
        raise CorruptData("a write was broken off")
    checkpoint, _ = control_file.redo_of((config.pgdata / control_file.PATH).read_bytes())
    # A foreword's checkpoint lies before the log that was replayed.
    complete = Lsn(max(checkpoint, int(began)))
    reach = record_end_before(max(reach, complete))
    durable = last_durable(config.page_socket)
    if durable is not None and reach > durable:
        raise CorruptData("they may rest on log that never became durable")
    return Span(complete=complete, reach=reach)


def _identity(config: ComputeConfig, volume: VolumeId) -> str:
    directory = config.pgdata.stat()
    return f"{volume} {directory.st_dev} {directory.st_ino} {_BOOT.read_text()}"


def _writes(config: ComputeConfig) -> Path:
    return config.page_socket.with_suffix(".writes")
