"""The on-disk state of logical replication slots. Pure, except for the functions that read it.

A slot is `pg_replslot/<name>/state` (ReplicationSlotOnDisk, replication/slot.c of version 16).
Decoding from its restart LSN also needs the snapshot `pg_logical/snapshots/<restart>.snap`
(SnapBuildSerialize, snapbuild.c) and the mappings of rewritten catalogs (`pg_logical/mappings`,
rewriteheap.c).
"""

from __future__ import annotations

import base64
import json
import struct
import time
import zlib
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import google_crc32c

from boreal.engines.majors import MAJORS
from boreal.errors import CorruptData
from boreal.types import Lsn

DIRECTORY = "pg_replslot"
_SNAPSHOTS, _MAPPINGS = "pg_logical/snapshots", "pg_logical/mappings"
_STORED_WITHIN_S = 30.0

_MAGIC, _VERSIONS = 0x1051CA1, {each.slot_version for each in MAJORS.values()}
_HEADER = struct.Struct("<IIII")
"""The header of a slot's state file: magic, checksum, version, and size of the data after it.

The checksum covers all that follows it.
"""
_CHECKED_FROM = 8
_DATA = struct.Struct("<64sIIIIQI4xQQ?64s7x")
"""The format of a slot's data, ReplicationSlotPersistentData (replication/slot.h)."""
_CONFIRMED_AT = _HEADER.size + 96
_PERSISTENT = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Slot:
    """The saved state of one slot."""

    name: str
    is_kept: bool
    """Whether the slot is logical and persistent, and so is saved in the volume."""
    restart: Lsn
    """The slot's restart_lsn; 0 if the slot has been invalidated."""
    confirmed: Lsn
    """The slot's confirmed_flush_lsn."""

    @classmethod
    def parse(cls, state: bytes) -> Slot:
        """Parse a slot's state file. Raises CorruptData if PostgreSQL would not start from it."""
        if len(state) != _HEADER.size + _DATA.size:
            raise CorruptData(f"the state of a replication slot has {len(state)} bytes")
        magic, checksum, version, length = _HEADER.unpack_from(state)
        if (magic, length) != (_MAGIC, _DATA.size) or version not in _VERSIONS:
            raise CorruptData("this is not the state of a replication slot of PostgreSQL")
        if checksum != google_crc32c.value(state[_CHECKED_FROM:]):
            raise CorruptData("the state of a replication slot does not match its checksum")
        name, database, persistency, _, _, restart, invalidated, confirmed, *_ = _DATA.unpack_from(
            state, _HEADER.size
        )
        return cls(
            name=name.rstrip(b"\0").decode(),
            is_kept=database != 0 and persistency == _PERSISTENT,
            restart=Lsn(0 if invalidated else restart),
            confirmed=Lsn(confirmed),
        )


def confirm(state: bytes, upto: Lsn) -> bytes:
    """The state file with confirmed_flush_lsn advanced to `upto`, if that is higher."""
    if upto <= Slot.parse(state).confirmed:
        return state
    changed = bytearray(state)
    struct.pack_into("<Q", changed, _CONFIRMED_AT, upto)
    checksum = google_crc32c.value(bytes(changed[_CHECKED_FROM:]))
    struct.pack_into("<I", changed, 4, checksum)
    return bytes(changed)


@dataclass(frozen=True, slots=True, kw_only=True)
class Slots:
    """The files of all logical slots of one PostgreSQL."""

    states: Mapping[str, bytes] = field(default_factory=dict)
    """State files by slot name."""
    others: Mapping[str, bytes] = field(default_factory=dict)
    """Snapshot and mapping files, by path below PGDATA."""

    @property
    def gc_horizon(self) -> Lsn | None:
        """The oldest LSN that a slot needs; None if none does."""
        starts = [Slot.parse(state).restart for state in self.states.values()]
        return min((start for start in starts if start), default=None)

    def confirmed(self, positions: Mapping[str, Lsn]) -> Slots:
        """A copy with the confirmed LSNs advanced to `positions`."""
        states = {
            name: confirm(state, positions.get(name, Lsn(0))) for name, state in self.states.items()
        }
        return replace(self, states=states)

    def pack(self) -> bytes:
        """Serialize the slots' files for storage."""
        packed = {
            kind: {name: base64.b64encode(content).decode() for name, content in files.items()}
            for kind, files in (("states", self.states), ("others", self.others))
        }
        return zlib.compress(json.dumps(packed).encode())

    @classmethod
    def unpack(cls, data: bytes) -> Slots:
        """Deserialize the result of `pack`. Raises CorruptData for a slot that PostgreSQL would
        reject.
        """
        if not data:
            return cls()  # there never were any
        packed = {
            kind: {name: base64.b64decode(content) for name, content in files.items()}
            for kind, files in json.loads(zlib.decompress(data)).items()
        }
        slots = cls(states=packed["states"], others=packed["others"])
        for name, state in slots.states.items():
            if Slot.parse(state).name != name:
                raise CorruptData(f"the replication slot {name!r} has another's state")
        return slots


def read(pgdata: Path) -> Slots:
    """Read the slots of a running PostgreSQL. Each state file is replaced atomically."""
    states, others = {}, {}
    for directory in sorted((pgdata / DIRECTORY).iterdir()):
        try:
            state = (directory / "state").read_bytes()
        except FileNotFoundError:
            continue  # it is being created or dropped
        slot = Slot.parse(state)
        if not slot.is_kept or slot.name != directory.name:
            continue
        states[slot.name] = state
        snapshot = f"{_SNAPSHOTS}/{slot.restart >> 32:X}-{slot.restart & 0xFFFFFFFF:X}.snap"
        with suppress(FileNotFoundError):  # a new slot needs no snapshot
            others[snapshot] = (pgdata / snapshot).read_bytes()
    for path in (pgdata / _MAPPINGS).iterdir() if states else ():
        with suppress(FileNotFoundError):  # no slot needs it any more
            others[f"{_MAPPINGS}/{path.name}"] = path.read_bytes()
    return Slots(states=states, others=others)


def has_new_mappings(pgdata: Path) -> bool:
    """Whether a catalog was rewritten so recently that the volume may lack its mappings.

    A reader does not have the slots that need them, so its next restartpoint would remove them.
    """
    directory = pgdata / _MAPPINGS
    return time.time() - directory.stat().st_mtime < _STORED_WITHIN_S and any(directory.iterdir())
