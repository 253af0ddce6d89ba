"""Lays out the data directory for a start: sparse files, and a redo log with nothing to replay."""

from __future__ import annotations

import re
import uuid
from dataclasses import dataclass
from pathlib import Path

from boreal.engines.mysql import items, redo_file
from boreal.engines.mysql.volume_state import VolumeState
from boreal.system.accounts import Account
from boreal.types import VolumeId
from compute_node.engines.mysql.server.session import Session
from compute_node.engines.mysql.shim import log_tables
from compute_node.removal import remove_tree

_UUID_NAMESPACE = uuid.UUID("b04ea100-7e0b-4c1d-9a57-3f6d1c0a5e84")


@dataclass(frozen=True, slots=True)
class NewRedo:
    """The redo log that a server starts with: a checkpoint, then the tables' metadata.

    Storage has every page as of the end of the former redo. Only AUTO_INCREMENT counters are in no
    page until InnoDB's next checkpoint, so it reads them from the redo log.
    """

    sn: int
    payload: bytes

    @classmethod
    def after(cls, state: VolumeState) -> NewRedo:
        """Return the redo log for a server that starts from `state`."""
        return cls(redo_file.start_sn(state.redo_sn), state.metadata_redo())

    @property
    def end_sn(self) -> int:
        """The redo sequence number (sn) at which the server's own redo begins."""
        return self.sn + len(self.payload)

    def items(self) -> bytes:
        """Encode this redo log as the WAL items with which a writer begins its epoch."""
        return items.redo_item(self.sn, self.payload) + items.checkpoint_item(
            redo_file.lsn_of(self.sn)
        )


def writer_uuid(volume: VolumeId) -> uuid.UUID:
    """The `server_uuid` of a volume's writers. A branch has another, so GTIDs are never reused."""
    return uuid.uuid5(_UUID_NAMESPACE, volume)


def make_empty(path: Path, account: Account) -> None:
    """Make `path` an empty directory that only `account` can enter."""
    remove_tree(path)
    path.mkdir(mode=0o700, parents=True)
    account.own(path)


def lay_out(
    path: Path, state: VolumeState, redo: NewRedo, server_uuid: uuid.UUID, account: Account
) -> None:
    """Rebuild the data directory `path` with sparse files for `state`, and the redo log `redo`.

    It blocks, for a time that grows with the number of files.
    """
    make_empty(path, account)
    for name in (*sorted(state.directories), redo_file.FILE_NAME.partition("/")[0]):
        (path / name).mkdir(mode=0o700, exist_ok=True)
        account.own(path / name)

    def create(name: str, content: bytes, size_bytes: int) -> None:
        with (path / name).open("xb") as file:
            file.write(content)
            file.truncate(size_bytes)
        account.own(path / name)

    for file in state.files.values():
        if not log_tables.is_log_file(file.name):
            create(file.name, b"", file.size_bytes)
    for name, content in log_tables.EMPTY_FILES.items():
        if (path / name).parent.is_dir():
            create(name, content, len(content))
    log = redo_file.redo_file(redo.sn, redo.payload)
    create(redo_file.FILE_NAME, log.rstrip(b"\0"), len(log))
    identity = f"[auto]\nserver-uuid={server_uuid}\n".encode()
    create("auto.cnf", identity, len(identity))


def encoded_tablespaces(path: Path) -> set[tuple[Path, int]]:
    """The path and inode of each tablespace whose schema or table has a special character.

    Crash recovery undoes unfinished DDL by renaming files back. MySQL then takes the tablespace's
    name from the path without decoding it, and reports the table's file as missing until its next
    start (MySQL bug 113416). So a server must not take clients if its start added to this set.
    """
    files = path.glob("*/*.ibd")
    return {(each, each.stat().st_ino) for each in files if "@" in each.parent.name + each.name}


async def remove_orphaned_directories(path: Path, state: VolumeState, session: Session) -> None:
    """Remove empty directories that belong to no schema, because they make CREATE DATABASE fail.

    A crash within CREATE or DROP DATABASE leaves one. Every start does this, so it needs no WAL.
    """
    rows = await session.execute("SELECT schema_name FROM information_schema.schemata")
    schemas = {name for (name,) in rows}
    encoded = re.compile("|".join(map(directory_pattern, schemas)))
    for name in state.directories - schemas:
        if not encoded.fullmatch(name) and not any((path / name).iterdir()):
            (path / name).rmdir()


def directory_pattern(schema: str) -> str:
    """A regular expression that matches a schema's directory. Pure.

    MySQL writes a special character as @ and four hex digits, many letters as @ and two characters
    from a table, and appends @@@ to names that Windows reserves.
    """
    return "".join(map(_character_pattern, schema)) + "(?:@@@)?"


def _character_pattern(character: str) -> str:
    if not character.isascii():
        return f"@(?:{ord(character):04x}|..)"
    return character if character.isalnum() or character == "_" else f"@{ord(character):04x}"
