"""The store's tables for branches, the cluster's volume history, and the current volume switch."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Container, Mapping
from dataclasses import dataclass
from typing import Final

from boreal.quorum import Lineage
from boreal.types import Lsn, VolumeId
from control_plane.cluster.view import Point, RecoveryTarget, SwitchStage, VolumeSwitch

FORMER_VOLUMES_KEPT: Final = 3
"""How many former volumes are kept for backtracking, besides the present one's ancestors."""
UNARCHIVED_VOLUMES_KEPT: Final = 5
"""How many additional former volumes are kept while the backup still needs their WAL."""
MAX_ANCESTORS: Final = 8
"""How many ancestors of the present volume are kept."""

SCHEMA = """
-- Of each volume that did not begin with an initdb. Its point is settled once `lineage` is there.
CREATE TABLE branch (
    volume_id TEXT PRIMARY KEY REFERENCES volume (id),
    parent_id TEXT NOT NULL,  -- maybe a volume of another cluster
    wanted_lsn INTEGER NOT NULL,
    wanted_us INTEGER NOT NULL,
    lsn INTEGER,
    bundle_end INTEGER,
    lineage TEXT  -- JSON: [[epoch, start], ...], its own epoch the last
) STRICT;

-- The volume history: which volume the cluster used from when on.
CREATE TABLE reign (
    from_ms INTEGER NOT NULL,
    volume_id TEXT NOT NULL REFERENCES volume (id)
) STRICT;

-- The volume switch in progress, if there is one.
CREATE TABLE move (
    one INTEGER PRIMARY KEY CHECK (one = 1),
    volume_id TEXT NOT NULL REFERENCES volume (id),
    stage TEXT NOT NULL CHECK (stage IN ('finding', 'making', 'leaving', 'arriving')),
    started_ms INTEGER NOT NULL
) STRICT;
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Branch:
    """A copy-on-write volume that starts from a state of its parent."""

    parent: VolumeId
    wanted: RecoveryTarget
    point: Point | None


def insert(db: sqlite3.Connection, switch: VolumeSwitch, *, foreign: bool) -> None:
    """Insert a new branch volume, and record the cluster's switch to it as begun."""
    db.execute(
        "INSERT INTO volume (id, status, instance, incarnation, is_foreign) "
        "VALUES (?, 'creating', '', '', ?)",
        (switch.volume, foreign),
    )
    db.execute(
        "INSERT INTO branch (volume_id, parent_id, wanted_lsn, wanted_us) VALUES (?, ?, ?, ?)",
        (switch.volume, switch.parent, switch.wanted.lsn, switch.wanted.unix_us),
    )
    db.execute(
        "INSERT OR REPLACE INTO move (one, volume_id, stage, started_ms) VALUES (1, ?, ?, ?)",
        (switch.volume, switch.stage.value, switch.started_ms),
    )


def fix_target(db: sqlite3.Connection, volume: VolumeId, lsn: Lsn) -> None:
    """Store the LSN of its parent at which the branch `volume` is asked to start."""
    db.execute("UPDATE branch SET wanted_lsn = ? WHERE volume_id = ?", (lsn, volume))


def settle(db: sqlite3.Connection, volume: VolumeId, point: Point) -> None:
    """Store the LSN and lineage at which a new volume branches off its parent."""
    db.execute(
        "UPDATE branch SET lsn = ?, bundle_end = ?, lineage = ?, "
        "parent_id = coalesce(?, parent_id) WHERE volume_id = ?",
        (
            point.lsn,
            point.bundle_end,
            json.dumps(point.lineage.entries),
            point.other_parent,
            volume,
        ),
    )
    db.execute(
        "UPDATE volume SET system_identifier = ? WHERE id = ?",
        (str(point.system_identifier), volume),
    )


def enter(db: sqlite3.Connection, volume: VolumeId, from_ms: int) -> None:
    """Record that the cluster uses this volume from now on."""
    db.execute("INSERT INTO reign (from_ms, volume_id) VALUES (?, ?)", (from_ms, volume))


def advance(db: sqlite3.Connection, stage: SwitchStage) -> None:
    """Set the stage of the volume switch."""
    db.execute("UPDATE move SET stage = ?", (stage.value,))


def end_volume_switch(db: sqlite3.Connection) -> None:
    """Delete the record of the volume switch in progress."""
    db.execute("DELETE FROM move")


def abort_volume_switch(db: sqlite3.Connection) -> None:
    """Abort a volume switch and abandon its new volume, unless the cluster already uses it."""
    db.execute(
        "UPDATE volume SET status = 'abandoned' "
        "WHERE id IN (SELECT volume_id FROM move WHERE stage <> 'arriving')"
    )
    db.execute("DELETE FROM move WHERE stage <> 'arriving'")


def abandon_old_volumes(db: sqlite3.Connection, unarchived: Container[VolumeId]) -> None:
    """Abandon old volumes beyond the retention limit, but spare a few `unarchived` ones.

    The storage nodes keep or copy what other branches still need of them.
    """
    ready = [
        volume
        for volume, status in db.execute(
            "SELECT id, status FROM volume JOIN reign ON volume_id = id "
            "GROUP BY id ORDER BY max(reign.rowid) DESC"
        )
        if status == "ready"
    ]
    kept = _ancestors(ready[0], read_all(db)) if ready else set()
    left = [volume for volume in ready[1:] if volume not in kept]
    superseded = read_superseded(db)
    old = [each for n, each in enumerate(left) if n >= FORMER_VOLUMES_KEPT or each in superseded]
    spared = [volume for volume in old if volume in unarchived][:UNARCHIVED_VOLUMES_KEPT]
    for volume in old:
        if volume not in spared:
            db.execute("UPDATE volume SET status = 'abandoned' WHERE id = ?", (volume,))


def _ancestors(volume: VolumeId, branches: Mapping[VolumeId, Branch]) -> set[VolumeId]:
    """The volume's ancestors, up to the retained depth."""
    found: set[VolumeId] = set()
    while volume in branches and len(found) < MAX_ANCESTORS:
        volume = branches[volume].parent
        found.add(volume)
    return found


def read_volume_history(db: sqlite3.Connection) -> tuple[tuple[VolumeId, int], ...]:
    """The cluster's volumes, each with the time (Unix ms) it switched to it; oldest first."""
    rows = db.execute("SELECT volume_id, from_ms FROM reign ORDER BY rowid")
    return tuple((VolumeId(volume), from_ms) for volume, from_ms in rows)


def read_superseded(db: sqlite3.Connection) -> frozenset[VolumeId]:
    """Return the volumes that a major upgrade or a blue/green switchover has superseded.

    They precede the cluster's latest volume that is not a branch of one of its own.
    """
    rows = db.execute(
        "SELECT volume_id FROM reign WHERE rowid < ("
        "SELECT max(reign.rowid) FROM reign LEFT JOIN branch USING (volume_id) "
        "WHERE parent_id IS NULL OR parent_id NOT IN (SELECT id FROM volume))"
    )
    return frozenset(volume for (volume,) in rows)


def read_all(db: sqlite3.Connection, *, abandoned: bool = False) -> dict[VolumeId, Branch]:
    """Every branch that was not abandoned, or with `abandoned` every one that was."""
    rows = db.execute(
        "SELECT volume_id, parent_id, wanted_lsn, wanted_us, lsn, bundle_end, lineage, "
        "system_identifier FROM branch JOIN volume ON id = volume_id "
        "WHERE (status = 'abandoned') = ?",
        (abandoned,),
    )
    return {
        VolumeId(volume): Branch(
            parent=VolumeId(parent),
            wanted=RecoveryTarget(lsn=Lsn(wanted_lsn), unix_us=wanted_us),
            point=None
            if lineage is None
            else Point(
                lsn=Lsn(lsn),
                bundle_end=Lsn(bundle_end),
                lineage=Lineage.of(json.loads(lineage)),
                system_identifier=int(identifier),
            ),
        )
        for volume, parent, wanted_lsn, wanted_us, lsn, bundle_end, lineage, identifier in rows
    }


def read_volume_switch(
    db: sqlite3.Connection, branches: dict[VolumeId, Branch]
) -> VolumeSwitch | None:
    """The volume switch in progress."""
    row = db.execute(
        "SELECT volume_id, stage, started_ms, "
        "EXISTS (SELECT 1 FROM reign) AND parent_id NOT IN (SELECT id FROM volume) "
        "FROM move JOIN branch USING (volume_id)"
    ).fetchone()
    if row is None:
        return None
    volume, stage, started_ms, adopts = row
    branch = branches[VolumeId(volume)]
    return VolumeSwitch(
        volume=VolumeId(volume),
        parent=branch.parent,
        wanted=branch.wanted,
        started_ms=started_ms,
        stage=SwitchStage(stage),
        point=branch.point,
        adopts=bool(adopts),
    )
