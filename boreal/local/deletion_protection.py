"""The deletion protection of a local fleet's clusters, read from the control plane's files.

The control plane is not asked, because a fleet can be deleted while it is stopped or broken.
"""

from __future__ import annotations

import shutil
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage
from boreal.local.cluster import CLUSTERS, where_option
from boreal.local.fleet import FleetConfig
from boreal.names import CONTROL

_STORE: Final = "control.db"
_CLUSTER: Final = """
    SELECT json_extract(json, '$.name') FROM spec
    WHERE json_extract(json, '$.deletion_protection')
        AND json_extract(json, '$.snapshot') IS NULL AND json_extract(json, '$.deleting') IS NULL
"""
_GLOBAL_CLUSTERS: Final = """
    SELECT json_extract(json, '$.record.name') FROM membership
    WHERE json_extract(json, '$.record.deletion_protection')
        AND json_extract(json, '$.record.primary') = :region
        AND json_extract(json, '$.stage') != 'alone'
    UNION
    SELECT json_extract(value, '$.name') FROM region, json_each(region.json, '$.empty_clusters')
    WHERE json_extract(value, '$.deletion_protection')
"""
"""Selects the protected global clusters that have their primary here, or no member at all."""
_KINDS: Final = (
    (_CLUSTER, "modify-db-cluster --db-cluster-identifier"),
    (_GLOBAL_CLUSTERS, "modify-global-cluster --global-cluster-identifier"),
)


def check_unprotected(fleet: FleetConfig) -> None:
    """Raise BadUsage if a cluster or a global cluster of the fleet has deletion protection."""
    control = fleet.directory / CONTROL
    stores = (control / _STORE, *sorted(control.glob(f"{CLUSTERS}/[!.]*/{_STORE}")))
    protected = [each for store in stores for each in _protected_in(store, fleet.region)]
    if protected:
        names, where = ", ".join(name for name, _ in protected), where_option(fleet.directory)
        commands = (f"aws rds {call} {name} --no-deletion-protection" for name, call in protected)
        raise BadUsage(
            f"nothing was deleted, because deletion protection is on for {names}. Turn it off "
            f'first, while the fleet runs:\n  eval "$(boreal aws-env{where})"\n  '
            + "\n  ".join(commands)
        )


def _protected_in(store: Path, region: str) -> Iterator[tuple[str, str]]:
    """Yield each protected name in a cluster's store, with the AWS command that modifies it."""
    # A running control plane locks the store, so a copy is read. The WAL is copied first: an older
    # WAL with a newer database is still consistent.
    with tempfile.TemporaryDirectory() as scratch:
        for name in (f"{_STORE}-wal", _STORE):
            with suppress(FileNotFoundError):
                shutil.copyfile(store.with_name(name), Path(scratch, name))
        with closing(sqlite3.connect(Path(scratch, _STORE))) as db:
            for query, call in _KINDS:
                # A missing or damaged store protects nothing, or its fleet could never be deleted.
                with suppress(sqlite3.DatabaseError):
                    yield from ((name, call) for (name,) in db.execute(query, {"region": region}))
