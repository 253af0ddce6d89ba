"""Encodes a stream's state for `Target.state`: one JSON entry for its progress, one for each
table.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Any, Final

from boreal.errors import CorruptData, NewerFormat
from warehouse.model import Column, Kind, Position, Table, TableId, TableState
from warehouse.replication.tables import Entry

FORMAT: Final = 1
_PROGRESS: Final = "stream"
_TABLE: Final = "table/"


class Phase(StrEnum):
    """The phase of a stream. It becomes ACTIVE once the initial copy of all its tables from the
    source, or a later copy of all of them, has finished.
    """

    CREATING = "creating"
    SYNCING = "syncing"
    ACTIVE = "active"


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """A stream's phase, and its position in the source's log."""

    phase: Phase = Phase.CREATING
    position: Position | None = None
    """The position in the source's log.

    It is None, with no tables, until the source retains log.
    """
    commit_unix_s: float | None = None
    """The time of the last source commit that was applied."""
    reason: str = ""
    """Why the stream is in the phase SYNCING."""


def encode(progress: Progress, changed: Mapping[TableId, Entry | None]) -> dict[str, str | None]:
    """Encode the progress and the changed tables as state entries for `Transaction.commit`."""
    tables = {
        _TABLE + table: json.dumps(asdict(entry)) if entry else None
        for table, entry in changed.items()
    }
    return {_PROGRESS: json.dumps({"format": FORMAT, **asdict(progress)}), **tables}


def decode(state: Mapping[str, str]) -> tuple[Progress, dict[TableId, Entry]]:
    """Decode a target's state into the progress and the tables.

    Raises NewerFormat or CorruptData.
    """
    try:
        progress = _progress(json.loads(state[_PROGRESS])) if _PROGRESS in state else Progress()
        entries = [_entry(json.loads(state[key])) for key in state if key.startswith(_TABLE)]
    except (ValueError, TypeError, LookupError) as error:
        raise CorruptData(
            f"the stored state of replication cannot be read ({error!r}); delete the integration "
            "and create it again"
        ) from error
    return progress, {each.table.id: each for each in entries}


def describe(state: Mapping[str, str]) -> tuple[Position, list[tuple[str, str]]] | None:
    """Decode a target's state into the source position and the (schema, name) of the tables that
    are synced or being copied; None if it has no position.
    """
    progress, entries = decode(state)
    gone = (TableState.DELETED, TableState.FAILED)
    tables = [each.table for each in entries.values() if each.state not in gone]
    names = [(each.schema, each.name) for each in tables]
    return (progress.position, names) if progress.position else None


def _progress(fields: dict[str, Any]) -> Progress:
    if fields.pop("format") > FORMAT:
        raise NewerFormat("a newer release has replicated into this database; update Boreal")
    position = fields["position"] and Position(**fields["position"])
    return Progress(**{**fields, "phase": Phase(fields["phase"]), "position": position})


def _entry(fields: dict[str, Any]) -> Entry:
    table = fields["table"]
    columns = tuple(Column(**{**each, "kind": Kind(each["kind"])}) for each in table["columns"])
    table = Table(**{**table, "columns": columns, "key": tuple(table["key"])})
    return Entry(**{**fields, "table": table, "state": TableState(fields["state"])})
