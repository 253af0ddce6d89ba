"""The schema of a cluster's SQLite store, and its migrations."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage, CorruptData
from control_plane.cluster import backup_record, branches, events, membership, replica
from control_plane.cluster.view import CREATION_EPOCH
from control_plane.fleet import tables as fleet_tables

_FIRST_VERSION: Final = 3
FIRST: Final = f"""
CREATE TABLE storage_node (
    name TEXT PRIMARY KEY,
    zone TEXT NOT NULL,
    log_address TEXT NOT NULL,
    frames_address TEXT NOT NULL,
    pages_address TEXT NOT NULL,
    page_frames_address TEXT NOT NULL
) STRICT;

CREATE TABLE instance (
    name TEXT PRIMARY KEY,
    address TEXT NOT NULL,
    postgres_port INTEGER NOT NULL
) STRICT;

-- Each volume and the instance that created it; empty for a branch (see `branch`).
CREATE TABLE volume (
    id TEXT PRIMARY KEY,
    status TEXT NOT NULL CHECK (status IN ('creating', 'ready', 'abandoned')),
    instance TEXT NOT NULL,
    incarnation TEXT NOT NULL,
    system_identifier TEXT,  -- 64 bits unsigned, so not an INTEGER
    named_at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP
) STRICT;
CREATE UNIQUE INDEX one_volume ON volume ((1)) WHERE status <> 'abandoned';

-- Writer assignments: one incarnation for an epoch, one epoch for an incarnation.
CREATE TABLE epoch (
    volume_id TEXT NOT NULL REFERENCES volume (id),
    epoch INTEGER NOT NULL CHECK (epoch > {CREATION_EPOCH}),
    instance TEXT NOT NULL,
    incarnation TEXT NOT NULL,
    cause TEXT NOT NULL CHECK (cause IN ('first', 'restart', 'failover')),
    outcome TEXT NOT NULL CHECK (outcome IN ('pending', 'served', 'failed')),
    started_ms INTEGER NOT NULL,
    allocated_at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP,
    PRIMARY KEY (volume_id, epoch),
    UNIQUE (instance, incarnation)
) STRICT;
CREATE UNIQUE INDEX one_pending ON epoch ((1)) WHERE outcome = 'pending';

-- The planned failover whose writer has not stepped down yet, if there is one.
CREATE TABLE switchover (
    one INTEGER PRIMARY KEY CHECK (one = 1),
    epoch INTEGER NOT NULL,
    target TEXT NOT NULL,
    started_ms INTEGER NOT NULL
) STRICT;
{events.SCHEMA}
PRAGMA user_version = {_FIRST_VERSION};
"""
"""The schema of the oldest supported release."""
_STEPS: Final = (
    "DROP INDEX one_volume; "  # noqa: S608 - there is no user's text in here
    "CREATE UNIQUE INDEX one_in_creation ON volume ((1)) WHERE status = 'creating';"
    + branches.SCHEMA
    + "INSERT INTO reign (from_ms, volume_id) SELECT 0, id FROM volume WHERE status = 'ready';",
    # The cluster's entry in the catalog: a ClusterSpec of catalog.proto, as JSON.
    "CREATE TABLE spec (one INTEGER PRIMARY KEY CHECK (one = 1), json TEXT NOT NULL) STRICT;",
    # The spec names its engine. An earlier release would take every cluster for PostgreSQL.
    "UPDATE spec SET json = json_set(json, '$.engine', 'postgres');",
    # `is_foreign`: a replica volume from another fleet, or a branch of one.
    "ALTER TABLE volume ADD COLUMN is_foreign INTEGER NOT NULL DEFAULT 0;"
    + replica.SCHEMA
    + backup_record.SCHEMA,
    # Global Database. Only the first cluster's store has a `region`: a RegionRecord, as JSON.
    "CREATE TABLE region (one INTEGER PRIMARY KEY CHECK (one = 1), json TEXT NOT NULL) STRICT;"
    + membership.SCHEMA
    + replica.MORE_KINDS,
    # No table changes, but specs have fields that an earlier release cannot read.
    "",
    # Likewise: specs have integrations.
    "",
    fleet_tables.SCHEMA,
    # Of the store's last copy on the storage nodes (control_plane.recovery).
    "CREATE TABLE revision (number INTEGER NOT NULL) STRICT; INSERT INTO revision VALUES (0);",
    # It has its row while the writer is drained for a blue/green switchover.
    "CREATE TABLE drain (one INTEGER PRIMARY KEY CHECK (one = 1)) STRICT;",
    # No table changes, but a blue/green deployment has `not_compared` and `counterparts`.
    "",
    # Likewise: specs have a backtrack window.
    "",
    # Likewise: specs have a locale.
    "",
    # Likewise: a former major version has its last build, and specs have `like_aurora`.
    "",
    # Likewise: events for lost storage nodes and write quorums, password salts, `no_like_aurora`.
    # The quotas are only in the FleetSpec.
    """UPDATE spec SET json = json_set(
        json_remove(json, '$.quotas'), '$.fleet.quotas', json(json_extract(json, '$.quotas'))
    ) WHERE json_type(json, '$.quotas') = 'object';""",
    # Like Aurora is a setting. `Catalog` migrates the settings of a spec without `aurora_defaults`.
    # The keys are replaced as text, because they also occur in nested messages.
    """UPDATE spec SET json = replace(replace(json(json),
        '"like_aurora":true', '"aurora_defaults":true'), ',"like_aurora":false', '');
    UPDATE membership SET json = replace(json(json), ',"like_aurora":true', '');
    UPDATE region SET json = replace(json(json), ',"like_aurora":true', '');""",
    # No table changes, but an instance's spec has settings.
    "",
)
"""The SQL migrations, from each schema version to the next. A new store runs them too, so that all
stores are alike.
"""
_VERSION = _FIRST_VERSION + len(_STEPS)


def connect(path: Path) -> sqlite3.Connection:
    """Open or create the store, and lock it exclusively.

    Raises BadUsage if it is in use or of a later release, and CorruptData if it is damaged.
    """
    connection = sqlite3.connect(path, isolation_level=None, timeout=1.0)
    try:
        # EXCLUSIVE: the lock is taken at the first access and held until the process ends.
        connection.execute("PRAGMA locking_mode = EXCLUSIVE")
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute("PRAGMA synchronous = FULL")
        connection.execute("PRAGMA foreign_keys = ON")
        if connection.execute("PRAGMA quick_check(1)").fetchone() != ("ok",):
            raise CorruptData(f"{path} is damaged")
        (version,) = connection.execute("PRAGMA user_version").fetchone()
        if version == 0:
            connection.executescript(f"BEGIN IMMEDIATE; {FIRST} COMMIT;")
            version = _FIRST_VERSION
        if not _FIRST_VERSION <= version <= _VERSION:
            raise BadUsage(
                f"{path} has format {version}; this control plane knows {_VERSION}. "
                "Run the Boreal that wrote it: there is no downgrade"
            )
        for number, step in enumerate(_STEPS[version - _FIRST_VERSION :], start=version + 1):
            connection.executescript(
                f"BEGIN IMMEDIATE; {step} PRAGMA user_version = {number}; COMMIT;"
            )
    except sqlite3.DatabaseError as error:
        connection.close()
        if error.sqlite_errorcode & 0xFF in {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB}:
            raise CorruptData(f"{path} is damaged: {error}") from error
        raise BadUsage(
            f"cannot open {path}: {error}. It is either in use by another control plane, or "
            "not a control plane's store"
        ) from error
    except BaseException:
        connection.close()
        raise
    return connection
