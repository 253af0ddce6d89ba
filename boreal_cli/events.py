"""Carries out `boreal events`: prints a cluster's event log, one line for each event."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from datetime import UTC, datetime

from boreal.client.control import Place, connect, if_reachable, of_control_plane
from boreal.client.event_severity import Severity, severity_of
from boreal.operations.printable import printable
from boreal.operations.status import Json
from boreal.rpc.generated import control_pb2
from boreal.system.advice import advice
from boreal_cli.table import Cell, Line, line

_FOLLOW_POLL_S = 0.3
_STYLES = {
    Severity.ROUTINE: "",
    Severity.SUCCESS: "bold green",
    Severity.WARNING: "yellow",
    Severity.FAILURE: "bold red",
}


async def show(place: Place, print_one: Callable[[control_pb2.Event], None]) -> int:
    """Pass each of the cluster's events to `print_one`; return the last one's id, or 0."""
    async with connect(place) as remote:
        events = await of_control_plane(remote.events(), place)
    for event in events:
        print_one(event)
    return events[-1].id if events else 0


async def follow(place: Place, after: int, print_one: Callable[[control_pb2.Event], None]) -> None:
    """Pass each event after the id `after` to `print_one` until cancelled, even across restarts of
    the control plane.
    """
    async with connect(place) as remote:
        while True:
            for event in await if_reachable(remote.events(after)) or ():
                print_one(event)
                after = event.id
            await asyncio.sleep(_FOLLOW_POLL_S)


def to_line(event: control_pb2.Event) -> Line:
    """Format an event for the terminal, in local time."""
    at = datetime.fromtimestamp(event.unix_ms / 1000, UTC).astimezone()
    took = f"  ({event.took_ms / 1000:.2f} s)" if event.took_ms else ""
    kind = _kind(event).replace("_", " ")
    # These events have long kinds, and are not about an instance or name it in their message.
    is_long = kind.startswith(("global ", "storage replacement "))
    return line(
        Cell(f"{at:%Y-%m-%d %H:%M:%S}.{event.unix_ms % 1000:03}  ", "dim"),
        Cell(f"{kind:<27} " if is_long else f"{kind:<20} ", _STYLES[severity_of(event)]),
        "" if is_long else f"{event.identifier or event.instance:<6} ",
        printable(advice(event.text or event.message)),
        Cell(took, "bold"),
    )


def to_json(event: control_pb2.Event) -> str:
    """An event as a JSON object on one line. `took_ms` is null if it has no duration."""
    at = datetime.fromtimestamp(event.unix_ms / 1000, UTC)
    row: Json = {
        "id": event.id,
        "at": at.isoformat(timespec="milliseconds"),
        "kind": _kind(event),
        "instance": event.instance or None,
        "identifier": event.identifier or event.instance or None,
        "message": event.message,
        "took_ms": event.took_ms or None,
    }
    return json.dumps(row)


def _kind(event: control_pb2.Event) -> str:
    return control_pb2.Event.Kind.Name(event.kind).lower()
