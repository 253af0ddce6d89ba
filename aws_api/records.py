"""The AWS API's own store, for state that is secret or does not belong in the catalog.

Secrets, pending passwords, parameter and subnet groups and pending requests are JSON documents in a
SQLite file that only its owner may read. Class and field names are part of the stored format.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Final, Protocol

from boreal.errors import BadUsage
from boreal.names import AWS_RECORDS_FILE

FILE: Final = AWS_RECORDS_FILE
FORMAT: Final = 5
"""The version of the file's format, kept in `pragma user_version`. `rds.migration` upgrades the
earlier formats.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Private:
    """The state of a cluster or snapshot that is kept out of the catalog, such as passwords.

    It is deleted after the catalog entry.
    """

    name: str
    """The catalog entry's `key`. It is known before the entry exists, and never reused."""
    password: str = ""
    """A master password that the cluster's database does not have yet."""
    authentication: str = ""
    """A MasterUserAuthenticationType that the cluster's database does not have yet."""
    password_history: Sequence[tuple[float, str]] = field(default_factory=list)
    """Unused. The records that release 1.2 has stored have this key."""
    secret: str = ""
    """The ARN of the secret that holds the master password, if one does."""
    password_volume: str = ""
    """The volume on which the password was last set. A backtrack moves to another volume."""
    needs_setup: bool = False
    """Whether the master user and the database have yet to be created."""
    needs_group: bool = False
    """Whether the new cluster has yet to get the settings of its parameter group."""
    delete_backups: bool = False
    """Whether DeleteDBCluster asked to delete the automated backups too."""
    backup_uid: str = ""
    """The uid of the continuous backup to delete under `delete_backups`, if there may be one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRoles:
    """The IAM roles that AddRoleToDBCluster gave a cluster."""

    name: str
    """The cluster's `key`."""
    roles: Sequence[tuple[str, str]] = ()
    """The ARN and the feature name of each role."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupDeletion:
    """A backup that is yet to be deleted from the archive."""

    name: str
    """The uid of the backup's cluster or snapshot."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Backtrack:
    """The stored record of a BacktrackDBCluster request and its status."""

    name: str
    cluster: str
    """The cluster's `key`."""
    to: float
    left_at: float
    asked_at: float
    status: str
    volume: str = ""
    """The cluster's volume at the time of the request."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A subnet group or a parameter group."""

    name: str
    """The group's name as `KIND:NAME`, so that each kind of group has its own namespace."""
    description: str
    family: str = ""
    values: Mapping[str, str] = field(default_factory=dict)
    apply_methods: Mapping[str, str] = field(default_factory=dict)
    """The ApplyMethod that each parameter was set with, by the parameter's name."""
    subnets: tuple[str, ...] = ()
    tags: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Secret:
    """A secret of Secrets Manager."""

    name: str
    arn: str
    created_at: float
    changed_at: float
    description: str = ""
    versions: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """The secret's versions by id. Each has `value`, `binary`, `stages` and `created_at`."""
    cluster: str = ""
    """The identifier of the DB cluster whose master password this is, if RDS manages the secret."""
    kms_key: str = ""
    """The MasterUserSecretKmsKeyId of a managed secret, if one was given. It is only reported."""
    rotated_at: float = 0.0
    rotate_after_days: int = 0
    rotation_rules: Mapping[str, Any] = field(default_factory=dict)
    """The `RotationRules` as last given; if empty, rotation is every `rotate_after_days` days."""
    rotation_enabled: bool | None = None
    """Whether scheduled rotation is on; None until RotateSecret or CancelRotateSecret has set
    it.
    """
    scheduled_at: float = 0.0
    """When the rotation schedule was last changed or enabled."""
    deleted_at: float = 0.0
    """When the secret will be deleted; 0 if no deletion is scheduled."""
    tags: Mapping[str, str] = field(default_factory=dict)


class Record(Protocol):
    """A storable record: a dataclass of JSON values.

    Its class name is its kind, which must be unique among all services.
    """

    __dataclass_fields__: ClassVar[dict[str, Any]]

    @property
    def name(self) -> str:
        """The record's key, unique among the records of its kind."""


Rows = Mapping[tuple[str, str], str]
"""Stored documents by kind and name."""


class Records:
    """The record store. Each change is durable when it returns. Not thread-safe."""

    def __init__(self, path: Path) -> None:
        """Open or create the file. Raises BadUsage if a later version of Boreal wrote it."""
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.touch(mode=0o600)
        self.path = path
        self._file = sqlite3.connect(path, isolation_level=None)
        (version,) = self._file.execute("pragma user_version").fetchone()
        if version not in range(FORMAT + 1):
            self._file.close()
            raise BadUsage(
                f"{path} has format {version}, and this version of Boreal knows {FORMAT}"
            )
        self._file.execute("pragma synchronous = full")
        self._file.execute(
            "create table if not exists records"
            " (kind text, name text, body text not null, primary key (kind, name)) without rowid"
        )
        self.format: int = version
        if not version:
            self.finish_migration(())

    def finish_migration(self, records: Iterable[Record]) -> None:
        """Atomically store `records`, delete those of formats 1 and 2, and set the format."""
        with self.transaction():
            if self.format < 3:
                self._file.execute("delete from records where kind not in ('Group', 'Secret')")
            for each in records:
                self.put(each)
            self._file.execute(f"pragma user_version = {FORMAT}")
        self.format = FORMAT

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Make the block's changes atomically, or after an exception not at all. Do not await in
        it.
        """
        with self._file:
            self._file.execute("begin immediate")  # a linked fleet's service may write too
            yield

    def count(self, kind: type[Record]) -> int:
        """Return the number of records of a kind."""
        rows = self._file.execute("select count(*) from records where kind = ?", (kind.__name__,))
        return int(rows.fetchone()[0])

    def get[Kind: Record](self, kind: type[Kind], name: str) -> Kind | None:
        """Return the record of that name, if there is one."""
        row = self._file.execute(
            "select body from records where kind = ? and name = ?", (kind.__name__, name)
        ).fetchone()
        return kind(**json.loads(row[0])) if row else None

    def every[Kind: Record](self, kind: type[Kind]) -> list[Kind]:
        """Return all records of a kind, sorted by name."""
        return [kind(**each) for each in self.documents(kind.__name__)]

    def documents(self, kind: str) -> list[dict[str, Any]]:
        """Return the stored documents of a kind, which may be one of an earlier format."""
        rows = self._file.execute("select body from records where kind = ? order by name", (kind,))
        return [json.loads(body) for (body,) in rows]

    def put(self, record: Record) -> None:
        """Insert or replace a record."""
        self.put_rows({(type(record).__name__, record.name): json.dumps(asdict(record))})

    @property
    def version(self) -> tuple[int, int]:
        """A value that changes with every change to the store, even by another process."""
        return self._file.total_changes, self._file.execute("pragma data_version").fetchone()[0]

    def rows(self, kinds: Collection[str]) -> Rows:
        """Return all documents of these kinds, as they are stored."""
        query = "select name, body from records where kind = ?"
        return {(x, name): body for x in kinds for name, body in self._file.execute(query, (x,))}

    def put_rows(self, rows: Rows) -> None:
        """Insert or replace documents."""
        self._file.executemany(
            "insert or replace into records values (?, ?, ?)",
            ((*key, body) for key, body in rows.items()),
        )

    def drop(self, record: Record) -> None:
        """Delete a record."""
        self.drop_rows([(type(record).__name__, record.name)])

    def drop_rows(self, keys: Iterable[tuple[str, str]]) -> None:
        """Delete documents by kind and name."""
        self._file.executemany("delete from records where kind = ? and name = ?", keys)

    def close(self) -> None:
        """Close the file."""
        self._file.close()
