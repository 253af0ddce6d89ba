"""Interprets a cluster's status: the instances' roles, and its health. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Any

from boreal.local.process_record import ProcessState
from lab.faults.targets import Topology
from lab.results.result import Samples, Span

SMALL_LAG_BYTES = 4 * 1024 * 1024
"""The lag below which a storage node counts as keeping up with the load."""
WRITER, UNAVAILABLE = "writer", "away"

Status = Mapping[str, Any]
"""A cluster's status, as `boreal status --json` prints it."""


def roles(status: Status) -> dict[str, str]:
    """Each instance's role as clients see it: writer, reader or away."""
    return {each["name"]: _role(each, status) for each in status["compute"]}


def capacities(status: Status) -> dict[str, float]:
    """The capacity of each serverless instance that serves, in ACUs."""
    serving = (each for each in status["compute"] if each["takes_clients"])
    return {each["name"]: each["capacity_acu"] for each in serving if each.get("capacity_acu")}


def _role(instance: Status, status: Status) -> str:
    deposed = instance["role"] == WRITER and instance["epoch"] != status["volume"]["epoch"]
    return instance["role"] if instance["takes_clients"] and not deposed else UNAVAILABLE


def topology_of(status: Status) -> Topology:
    """The processes and roles that a fault can target."""
    found = roles(status)
    processes = (status["control"], status["endpoints"], *status["storage"], *status["compute"])
    processes += tuple(status.get("other_storage", ()))
    processes += (status["replicator"],) if status.get("replicator") else ()
    letters = dict(zip(sorted({node["zone"] for node in status["storage"]}), "abc", strict=False))
    return Topology(
        zones={node["name"]: letters.get(node["zone"], "") for node in status["storage"]},
        instance_zones={x["name"]: letters.get(x.get("zone"), "") for x in status["compute"]},
        writer=next((name for name, role in found.items() if role == WRITER), None),
        readers=tuple(name for name, role in found.items() if role == "reader"),
        running=frozenset(
            each["name"] for each in processes if each["process"] == ProcessState.RUNNING.value
        ),
    )


def unhealthy(status: Status, lag_bytes: int = SMALL_LAG_BYTES, *, writes: bool = True) -> str:
    """List what is missing from a healthy cluster, for a message; empty if it is healthy.

    `writes` is false for a secondary, which has no writer.
    """
    found = roles(status)
    missing = [name for name, role in found.items() if role == UNAVAILABLE]
    if writes and WRITER not in found.values():
        missing.insert(0, "a writer")
    missing += [
        each["name"] for each in (status["control"], status["endpoints"]) if not _runs(each)
    ]
    missing += [node["name"] for node in status["storage"] if not _works(node, lag_bytes)]
    return ", ".join(missing)


def _works(node: Status, lag_bytes: int) -> bool:
    behind = node["lag_bytes"] is None or node["lag_bytes"] > lag_bytes
    return bool(_runs(node) and node["alive"] and not behind and not node["failure"])


def _runs(process: Status) -> bool:
    return bool(process["process"] == ProcessState.RUNNING.value)


def spans(
    samples: Iterable[tuple[float, Mapping[str, str]]], end_s: float
) -> dict[str, tuple[Span, ...]]:
    """Merge time-ordered role samples into spans, per instance."""
    found: dict[str, list[Span]] = {}
    for at_s, by_name in samples:
        for name, role in by_name.items():
            its = found.setdefault(name, [])
            if its and its[-1].title == role:
                continue
            if its:
                its[-1] = _until(its[-1], at_s)
            its.append(Span(title=role, began_s=at_s, ended_s=at_s))
    return {name: (*its[:-1], _until(its[-1], end_s)) for name, its in found.items()}


def by_instance(
    samples: Sequence[tuple[float, Mapping[str, float]]], end_s: float
) -> dict[str, Samples]:
    """Split time-ordered samples of all instances into one series of changed values for each."""
    found: dict[str, Samples] = {}
    for name in sorted({name for _, by_name in samples for name in by_name}):
        runs = groupby(((at_s, by_name.get(name)) for at_s, by_name in samples), itemgetter(1))
        found[name] = (*(next(run) for _, run in runs), (end_s, None))
    return found


def _until(span: Span, end_s: float) -> Span:
    return Span(title=span.title, began_s=span.began_s, ended_s=end_s)
