"""Reads a local fleet's catalog from the control plane's files.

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

from google.protobuf import json_format

from boreal.local.cluster import CLUSTERS
from boreal.local.fleet import FleetConfig
from boreal.names import CONTROL
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

_STORE: Final = "control.db"


def select(fleet: FleetConfig, query: str) -> Iterator[str]:
    """Yield the values of a query of one column in every cluster's store.

    The query may use `:region`. A missing or damaged store has no values, or its fleet could never
    be deleted.
    """
    control = fleet.directory / CONTROL
    for store in (control / _STORE, *sorted(control.glob(f"{CLUSTERS}/[!.]*/{_STORE}"))):
        # A running control plane locks the store, so a copy is read. The WAL is copied first: an
        # older WAL with a newer database is still consistent.
        with tempfile.TemporaryDirectory() as scratch:
            for name in (f"{_STORE}-wal", _STORE):
                with suppress(FileNotFoundError):
                    shutil.copyfile(store.with_name(name), Path(scratch, name))
            copy = Path(scratch, _STORE)
            with closing(sqlite3.connect(copy)) as db, suppress(sqlite3.DatabaseError):
                yield from (value for (value,) in db.execute(query, {"region": fleet.region}))


def specs(fleet: FleetConfig) -> Iterator[ClusterSpec]:
    """Yield the specs of the fleet's clusters and snapshots."""
    for stored in select(fleet, "SELECT json FROM spec WHERE json_valid(json)"):
        yield json_format.Parse(stored, ClusterSpec(), ignore_unknown_fields=True)
