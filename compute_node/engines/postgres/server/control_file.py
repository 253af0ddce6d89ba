"""Reading and editing pg_control for bundles. Pure.

Layout: ControlFileData in catalog/pg_control.h. Of its fields, only the checksum has moved
between the major versions.
"""

from __future__ import annotations

import struct

import google_crc32c

from boreal.engines.majors import MAJORS, ORIGINAL, Major
from boreal.errors import CorruptData
from boreal.types import Lsn, Timeline

PATH = "global/pg_control"

_MAJORS = {each.control_version: each for each in MAJORS.values()}
_SHUT_DOWN = 1
_SHUT_DOWN_IN_RECOVERY = 2
_IN_ARCHIVE_RECOVERY = 5
_VERSION_AT, _STATE_AT, _CHECKPOINT_AT, _REDO_AT, _TIMELINE_AT = 8, 16, 32, 40, 48
_MINIMUM_AT, _CHECKSUMS_AT = 136, 252
_NONCE_AT = 257
NONCE_BYTES = 31
"""The length of the part of mock_authentication_nonce that all versions have at the same place.

PostgreSQL 18 moved the field by a byte.
"""
_WAL_LEVEL_AT = 172
_WAL_LEVELS = ("minimal", "replica", "logical")
_NEEDED_AT = 180
_NEEDED = (
    "max_connections",
    "max_worker_processes",
    "max_wal_senders",
    "max_prepared_transactions",
    "max_locks_per_transaction",
)
_CHECKPOINT_BYTES = 88
"""The size of struct CheckPoint, which begins with the redo point."""
_CRC = struct.Struct("<I")


def redo_of(content: bytes) -> tuple[Lsn, Timeline]:
    """Return the redo LSN and the timeline of the control file's last checkpoint."""
    _check(content)
    (redo,) = struct.unpack_from("<Q", content, _REDO_AT)
    (timeline,) = struct.unpack_from("<I", content, _TIMELINE_AT)
    return Lsn(redo), Timeline(timeline)


def system_identifier_of(content: bytes) -> int:
    """Return the control file's system identifier."""
    _check(content)
    return int.from_bytes(content[:8], "little")


def with_identity(content: bytes, system_identifier: int, nonce: bytes) -> bytes:
    """Return a copy of the control file with another system identifier and mock login nonce."""
    _check(content)
    changed = bytearray(content)
    struct.pack_into("<Q", changed, 0, system_identifier)
    struct.pack_into(f"{NONCE_BYTES}s", changed, _NONCE_AT, nonce)
    return _with_crc(changed)


def checkpoint_of(content: bytes) -> Lsn:
    """Return the LSN of the control file's last checkpoint record."""
    _check(content)
    return Lsn(int.from_bytes(content[_CHECKPOINT_AT:_REDO_AT], "little"))


def checkpoint_data(content: bytes, redo: Lsn) -> bytes:
    """Return the control file's struct CheckPoint, with `redo` as the redo LSN."""
    _check(content)
    return redo.to_bytes(8, "little") + content[_REDO_AT + 8 : _REDO_AT + _CHECKPOINT_BYTES]


def starting_at(content: bytes, checkpoint: Lsn) -> bytes:
    """Return a copy of the control file with its checkpoint record and redo point at
    `checkpoint`.
    """
    _check(content)
    changed = bytearray(content)
    struct.pack_into("<QQ", changed, _CHECKPOINT_AT, checkpoint, checkpoint)
    return _with_crc(changed)


def of_base_backup(content: bytes, checkpoint: Lsn, redo: Lsn) -> bytes:
    """A base backup's control file with its label's checkpoint, and with data checksums off.

    The file is copied last, and may name a later checkpoint. Storage's redo computes no checksums.
    """
    _check(content)
    changed = bytearray(content)
    struct.pack_into("<QQ", changed, _CHECKPOINT_AT, checkpoint, redo)
    struct.pack_into("<I", changed, _CHECKSUMS_AT, 0)
    return _with_crc(changed)


def needed(content: bytes) -> dict[str, int]:
    """Return the settings that a hot standby must have at least as high as the writer, from
    pg_control.

    See CheckRequiredParameterValues, xlogrecovery.c.
    """
    _check(content)
    return dict(
        zip(_NEEDED, struct.unpack_from(f"<{len(_NEEDED)}i", content, _NEEDED_AT), strict=True)
    )


def wal_level_of(content: bytes) -> str:
    """The wal_level of the writer whose WAL was replayed last."""
    _check(content)
    return _WAL_LEVELS[content[_WAL_LEVEL_AT]]


def shut_down_at(content: bytes) -> Lsn | None:
    """Return the LSN of the shutdown checkpoint, or None unless the server was shut down
    cleanly.
    """
    redo, _ = redo_of(content)
    (state,) = struct.unpack_from("<I", content, _STATE_AT)
    return redo if state == _SHUT_DOWN else None


def as_standby(content: bytes, consistent: Lsn) -> bytes:
    """Rewrite the control file as that of a standby stopped after a restartpoint at its checkpoint.

    PostgreSQL replays from there like any restarted standby, and is consistent at `consistent`.
    """
    _check(content)
    _, timeline = redo_of(content)
    changed = bytearray(content)
    struct.pack_into("<I", changed, _STATE_AT, _IN_ARCHIVE_RECOVERY)
    struct.pack_into("<QI", changed, _MINIMUM_AT, consistent, timeline)
    return _with_crc(changed)


def as_shut_down_standby(content: bytes) -> bytes:
    """Mark a standby's control file as shut down cleanly. Replay is the same as after a crash."""
    if shut_down_at(content) is not None:
        # A volume's first bundle. It has no minimum recovery point, so in any other state
        # PostgreSQL would look for its checkpoint in pg_wal only (InitWalRecovery).
        return content
    changed = bytearray(content)
    struct.pack_into("<I", changed, _STATE_AT, _SHUT_DOWN_IN_RECOVERY)
    return _with_crc(changed)


def _with_crc(changed: bytearray) -> bytes:
    at = major_of(changed).control_crc_at
    _CRC.pack_into(changed, at, google_crc32c.value(bytes(changed[:at])))
    return bytes(changed)


def major_of(content: bytes | bytearray) -> Major:
    """Return the major version that wrote the control file, without verifying its checksum."""
    version = int.from_bytes(content[_VERSION_AT : _VERSION_AT + 4], "little")
    major = _MAJORS.get(version)
    if len(content) < (major or ORIGINAL).control_crc_at + _CRC.size:
        raise CorruptData(f"a control file of {len(content)} bytes is too short")
    if major is None:
        raise CorruptData(f"control file version {version}; this is made for {[*_MAJORS]}")
    return major


def _check(content: bytes) -> None:
    at = major_of(content).control_crc_at
    if _CRC.unpack_from(content, at)[0] != google_crc32c.value(content[:at]):
        raise CorruptData("the control file's checksum does not hold")
