"""What AWS's users were told and Boreal has no other place for: identifiers, tags, secrets.

A document for each thing, in a SQLite file that only its owner may read. What a cluster does, where
it listens and who writes is asked of the cluster.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final, TypeVar

from boreal.errors import BadUsage

FORMAT: Final = 2
"""Of the file; `pragma user_version` has it. `rds.migration` upgrades format 1."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cluster:
    """A DB cluster."""

    name: str
    """Its identifier."""
    home: str
    """By which the control plane knows it."""
    resource_id: str
    created_at: float
    status: str
    """In AWS's words; `available` when nothing is under way."""
    master_username: str
    password: str = ""
    """Chosen, and not yet told to PostgreSQL, which runs with the first instance."""
    database: str = ""
    """To be made with the first instance."""
    source: str = ""
    """What it begins as, by the name that the control plane has for that; empty: a new database."""
    as_of: float = 0.0
    """... and as of when; 0: as it is now."""
    secret: str = ""
    """The ARN of the secret that holds the master user's password; empty: none does."""
    needs_setup: bool = False
    """Whether its first instance has yet to create the master user and `database`."""
    set_up_at: float = 0.0
    """When that was done. Earlier states lack them, so they are not offered for restores."""
    password_volume: str = ""
    """The volume on which the password was last set. A backtrack moves to another volume."""
    keep_backups: bool = False
    """Whether its automated snapshots outlive it."""
    flags: Mapping[str, Any] = field(default_factory=dict)
    """What was asked for, by its name in answers."""
    tags: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Instance:
    """A DB instance."""

    name: str
    cluster: str
    member: str
    """What the cluster calls it, `db-2`; empty until it is there."""
    resource_id: str
    created_at: float
    status: str
    flags: Mapping[str, Any] = field(default_factory=dict)
    tags: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Endpoint:
    """A custom endpoint of a DB cluster."""

    name: str
    cluster: str
    resource_id: str
    address: str
    kind: str = "ANY"
    """Or READER, or WRITER."""
    static: Sequence[str] = ()
    """The DB instances that it leads to; none: all but the `excluded`."""
    excluded: Sequence[str] = ()
    tags: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """A DB cluster snapshot."""

    name: str
    home: str
    cluster: str
    cluster_resource_id: str
    cluster_created_at: float
    created_at: float
    status: str
    automated: bool
    master_username: str
    secret: str = ""
    password: str = ""
    """The master user's when it was taken, if a secret held that."""
    database: str = ""
    volume: str = ""
    """Tells it from a later snapshot of the same name; empty: not known yet."""
    flags: Mapping[str, Any] = field(default_factory=dict)
    tags: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Backtrack:
    """One that was asked for."""

    name: str
    cluster: str
    to: float
    left_at: float
    asked_at: float
    status: str
    volume: str = ""
    """The cluster's, when it was asked for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A subnet group or a parameter group."""

    name: str
    """`KIND:NAME`: each kind has names of its own."""
    description: str
    family: str = ""
    values: Mapping[str, str] = field(default_factory=dict)
    apply_methods: Mapping[str, str] = field(default_factory=dict)
    """By parameter: the ApplyMethod that it was set with."""
    subnets: tuple[str, ...] = ()
    tags: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Secret:
    """One of Secrets Manager."""

    name: str
    arn: str
    created_at: float
    changed_at: float
    description: str = ""
    versions: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """By id: `value`, `binary`, `stages`, `created_at`."""
    cluster: str = ""
    """Of whose master user it has the password, and who alone may delete it."""
    rotated_at: float = 0.0
    rotate_after_days: int = 0
    rotation_rules: Mapping[str, Any] = field(default_factory=dict)
    """`RotationRules` as last given; empty: every `rotate_after_days` days."""
    rotation_enabled: bool | None = None
    """None: neither RotateSecret nor CancelRotateSecret was called."""
    scheduled_at: float = 0.0
    """When the rotation schedule was last changed or enabled."""
    deleted_at: float = 0.0
    """When it will be; 0: it is not to be."""
    tags: Mapping[str, str] = field(default_factory=dict)


Record = Cluster | Instance | Endpoint | Snapshot | Backtrack | Group | Secret
_Kind = TypeVar("_Kind", Cluster, Instance, Endpoint, Snapshot, Backtrack, Group, Secret)


class Records:
    """All of them. Each change is durable when it returns. For one thread."""

    def __init__(self, path: Path) -> None:
        """BadUsage if another version of Boreal wrote it."""
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.touch(mode=0o600)
        self._file = sqlite3.connect(path, isolation_level=None)
        (version,) = self._file.execute("pragma user_version").fetchone()
        if version not in range(FORMAT + 1):
            raise BadUsage(
                f"{path} has format {version}, and this version of Boreal knows {FORMAT}"
            )
        self._file.execute("pragma synchronous = full")
        self._file.execute(
            "create table if not exists records"
            " (kind text, name text, body text not null, primary key (kind, name)) without rowid"
        )
        self.outdated = 0 < version < FORMAT
        """Whether the records still have to be migrated."""
        if not self.outdated:
            self.mark_migrated()

    def mark_migrated(self) -> None:
        """Note that all records have the present format."""
        self._file.execute(f"pragma user_version = {FORMAT}")
        self.outdated = False

    def get(self, kind: type[_Kind], name: str) -> _Kind | None:
        """The one of that name."""
        row = self._file.execute(
            "select body from records where kind = ? and name = ?", (kind.__name__, name)
        ).fetchone()
        return kind(**json.loads(row[0])) if row else None

    def every(self, kind: type[_Kind]) -> list[_Kind]:
        """All of a kind, by name."""
        rows = self._file.execute(
            "select body from records where kind = ? order by name", (kind.__name__,)
        )
        return [kind(**json.loads(body)) for (body,) in rows]

    def put(self, record: Record) -> None:
        """Keep it, in place of the one of that name."""
        self._file.execute(
            "insert or replace into records values (?, ?, ?)",
            (type(record).__name__, record.name, json.dumps(asdict(record))),
        )

    def drop(self, record: Record) -> None:
        """Forget it."""
        self._file.execute(
            "delete from records where kind = ? and name = ?", (type(record).__name__, record.name)
        )

    def close(self) -> None:
        """Close the file."""
        self._file.close()
