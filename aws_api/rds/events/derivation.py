"""Derives RDS events from the control plane's event log and from changes of the catalog. Pure.

The log has failovers, backtracks, backups, restores, storage repairs and lost instances. Creation,
deletion, stop and pause show as a difference between a resource's last settled phase and its
current one, whichever front end caused it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from aws_api.rds.events.model import CLUSTER, INSTANCE, Event, database_sources
from aws_api.rds.inventory import Inventory
from aws_api.rds.resources import AVAILABLE, DELETING, FAILED, STOPPED, Cluster, Instance, Snapshot
from boreal.model.identifiers import zone_of
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState
from boreal.rpc.generated.control_pb2 import Event as Logged


class Phase(StrEnum):
    """The stable states of an RDS resource, whose changes become events.

    During a transition the resource keeps its earlier phase.
    """

    NEW = "new"
    RUNNING = "running"
    PAUSED = "paused"
    STOPPED = "stopped"


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """The stored last known state of a resource, from which changes are detected."""

    source_type: str
    source: str
    phase: str = Phase.NEW
    last_logged: int = 0
    """The id of the last entry of a cluster's event log that became an RDS event."""
    instance_class: str = ""
    restarts: int = 0
    """The value of an instance's `InstanceSpec.restarts` when it last ran."""
    restart_reported: bool = False
    """Whether the restart in progress already has its event. The log can show a restart twice."""
    offered_version: str = ""
    """The version of the last upgrade that was announced as available for a cluster."""
    failed: bool = False
    """Whether an instance had the status `failed`."""


Progress = Mapping[str, Observation]
"""The last observation of each resource, by resource id."""
_Kind = tuple[str, int, str]
"""A kind of event: its category, the number of its RDS-EVENT code, and its message."""

_CREATED: Final[Mapping[str, _Kind]] = {
    CLUSTER: ("creation", 170, "DB cluster created"),
    INSTANCE: ("creation", 5, "DB instance created"),
}
_DELETED: Final[Mapping[str, _Kind]] = {
    INSTANCE: ("deletion", 3, "DB instance deleted"),
    CLUSTER: ("deletion", 171, "DB cluster deleted"),
}
_LEFT: Final[Mapping[tuple[str, str], _Kind]] = {
    (CLUSTER, Phase.STOPPED): ("notification", 151, "DB cluster started"),
    (INSTANCE, Phase.STOPPED): ("notification", 88, "DB instance started"),
}
_ENTERED: Final[Mapping[tuple[str, str], _Kind]] = {
    (CLUSTER, Phase.STOPPED): ("notification", 150, "DB cluster stopped"),
    (INSTANCE, Phase.STOPPED): ("notification", 87, "DB instance stopped"),
    (INSTANCE, Phase.PAUSED): (
        "notification,serverless",
        372,
        "Successfully paused the DB instance",
    ),
}
_RESUMED: Final = ("notification,serverless", 374, "Successfully resumed the DB instance")
_RESTARTED: Final = ("availability", 6, "DB instance restarted")
_RESIZED: Final = (
    "configuration change",
    14,
    "Finished applying modification to DB instance class",
)
_BACKUP: Final[Mapping[bool, tuple[_Kind, _Kind]]] = {
    False: (
        ("backup", 74, "Creating manual cluster snapshot"),
        ("backup", 75, "Manual cluster snapshot created"),
    ),
    True: (
        ("backup", 168, "Creating automated cluster snapshot"),
        ("backup", 169, "Automated cluster snapshot created"),
    ),
}
"""The events for the start and the end of a snapshot, by whether the snapshot is automated."""
_SAME_ZONE_FAILOVER: Final = 72
_CROSS_ZONE_FAILOVER: Final = "RDS-EVENT-0073"
_LOGGED_CODES: Final = {
    Logged.FAILOVER_STARTED: _SAME_ZONE_FAILOVER,
    Logged.FAILOVER_COMPLETED: 71,
    Logged.FAILOVER_FAILED: 69,
    Logged.RESTORE_FAILED: 83,
    Logged.GLOBAL_SWITCHOVER_STARTED: 181,
    Logged.GLOBAL_SWITCHOVER_COMPLETED: 185,
    Logged.GLOBAL_SWITCHOVER_FAILED: 187,
    Logged.GLOBAL_FAILOVER_COMPLETED: 238,
    Logged.GLOBAL_RESEEDING: 240,
    Logged.UPGRADE_STARTED: 286,
    Logged.UPGRADE_COMPLETED: 173,
    Logged.UPGRADE_FAILED: 174,
}
"""The RDS-EVENT number for each kind of event log entry for which AWS has an event."""
_LOGGED_CATEGORIES: Final = {
    **dict.fromkeys(("BACKUP_FAILING", "BACKUP_GAP", "RESTORE_FAILED"), "failure"),
    **dict.fromkeys(("VOLUME", "RESTORE"), "creation"),
    "FAILOVER": "failover",
    "GLOBAL": "global-failover",
    **dict.fromkeys(("GLOBAL_JOINED", "GLOBAL_DETACHED", "GLOBAL_FOLLOWING"), "notification"),
    "BACKTRACK": "backtrack",
    "PROMOTED": "migration",
    "UPGRADE": "maintenance",
    **dict.fromkeys(("STORAGE_DAMAGED", "STORAGE_FULL", "WRITE_QUORUM_LOST"), "failure"),
    **dict.fromkeys(("BLUE_GREEN_INVALID", "BLUE_GREEN_SWITCHOVER_FAILED"), "failure"),
}
"""The event category of a log entry, by the name of its kind or else by that name's first word."""


def derive(
    before: Progress | None, inventory: Inventory, logs: Mapping[str, Sequence[Logged]], now: float
) -> tuple[list[Event], Progress]:
    """Derive the new RDS events, in order. Return them with the progress to pass next time.

    `logs` has the new entries by the cluster's resource id. `before` is None the first time, when
    only the logs are known to be changes.
    """
    logged: list[Event] = []
    changes: list[Event] = []
    after: dict[str, Observation] = {}
    for source_type, resources in database_sources(inventory).items():
        for resource in resources.values():
            old = (before or {}).get(resource.resource_id)
            seen = old or _first_observation(source_type, resource, existed=before is None)
            seen = _read_log(replace(seen, source=resource.name), resource, logs, logged)
            kinds, after[resource.resource_id] = _compare(seen, resource, is_new=old is None)
            changes += (_event(seen, kind, now) for kind in kinds)
    logged.sort(key=lambda each: each.at)
    if before is None:
        return logged, after
    gone = [before[key] for key in before if key not in after]
    deleted = [
        _event(x, kind, now) for key, kind in _DELETED.items() for x in gone if x.source_type == key
    ]
    return [*logged, *deleted, *changes], after


def _first_observation(
    source_type: str, resource: Cluster | Instance | Snapshot, *, existed: bool
) -> Observation:
    phase = Phase.RUNNING if existed and resource.status != "creating" else Phase.NEW
    seen = Observation(source_type=source_type, source=resource.name, phase=phase)
    return _as_running(seen, resource) if isinstance(resource, Instance) else seen


def _as_running(seen: Observation, instance: Instance) -> Observation:
    return replace(
        seen,
        instance_class=instance.options["DBInstanceClass"],
        restarts=instance.spec.restarts,
        restart_reported=False,
    )


def _event(seen: Observation, kind: _Kind, at: float) -> Event:
    category, number, message = kind
    return Event(
        at=at,
        source_type=seen.source_type,
        source=seen.source,
        category=category,
        code=f"RDS-EVENT-{number:04}",
        message=message,
    )


def _logged_event(seen: Observation, entry: Logged, category: str) -> Event:
    number = _LOGGED_CODES.get(entry.kind, 0)
    message = entry.text or entry.message
    if category == "maintenance":  # these messages rely on the kind, which an RDS event lacks
        message = f"{Logged.Kind.Name(entry.kind).replace('_', ' ').capitalize()}: {message}"
    event = _event(seen, (category, number, message), entry.unix_ms / 1000)
    return event if number else replace(event, code=f"BOREAL-EVENT-{entry.kind:04}")


def _read_log(
    seen: Observation,
    resource: Cluster | Instance | Snapshot,
    logs: Mapping[str, Sequence[Logged]],
    events: list[Event],
) -> Observation:
    """Convert a resource's entries in the control plane's event log to RDS events, append them to
    `events`, and return the resource's updated `Observation`.
    """
    if isinstance(resource, Instance):
        for entry in logs.get(resource.cluster.resource_id, ()):
            # An earlier instance may have had the same name.
            if (
                entry.instance == resource.spec.name
                and entry.unix_ms >= resource.spec.created_unix_ms
            ):
                seen = _read_instance_entry(seen, resource, entry, events)
        return seen
    for entry in logs.get(resource.resource_id, ()):
        name = Logged.Kind.Name(entry.kind) if entry.kind in Logged.Kind.values() else ""
        category = _LOGGED_CATEGORIES.get(name.partition("_")[0], "notification")
        event = _logged_event(seen, entry, _LOGGED_CATEGORIES.get(name, category))
        if entry.kind == Logged.FAILOVER_STARTED and _spans_zones(entry, resource):
            event = replace(event, code=_CROSS_ZONE_FAILOVER)
        events.append(event)
        seen = replace(seen, last_logged=entry.id)
    return seen


def _spans_zones(entry: Logged, cluster: Cluster | Snapshot) -> bool:
    """Whether a failover's former and new writer, named in its log entry, are in different
    zones.
    """
    words = re.findall(r"[a-z0-9-]+", entry.message)
    writers = (each for each in cluster.spec.instances if each.name in words)
    return len({zone_of(each, cluster.state.placement) for each in writers}) > 1


def _read_instance_entry(
    seen: Observation, instance: Instance, entry: Logged, events: list[Event]
) -> Observation:
    if entry.kind == Logged.INSTANCE_LOST and not _is_down_on_purpose(seen, instance):
        events.append(_logged_event(seen, entry, "failure"))
    if entry.kind != Logged.INSTANCE_RESTARTED:
        return replace(seen, restart_reported=False)
    if entry.message.endswith("unreachable"):
        return seen
    if not seen.restart_reported and seen.phase not in {Phase.PAUSED, Phase.STOPPED}:
        events.append(_event(seen, _RESTARTED, entry.unix_ms / 1000))
    # A writer that "is back" has another entry once it serves, and a reboot shows in the catalog.
    shows_again = "is back" in entry.message or instance.spec.restarts != seen.restarts
    return replace(seen, restart_reported=shows_again)


def _is_down_on_purpose(seen: Observation, instance: Instance) -> bool:
    """Whether an instance is down because it was paused, stopped, deleted or rebooted.

    The log can call such an instance lost, which must not alert anybody.
    """
    return (
        seen.phase in {Phase.PAUSED, Phase.STOPPED}
        or instance.cluster.spec.power != ClusterSpec.RUNNING
        or instance.status == DELETING
        or instance.spec.restarts != seen.restarts
    )


def _compare(
    seen: Observation, resource: Cluster | Instance | Snapshot, *, is_new: bool
) -> tuple[list[_Kind], Observation]:
    phase = _phase(resource)
    after = replace(seen, phase=phase or seen.phase)
    if isinstance(resource, Snapshot):
        started, finished = _BACKUP[resource.automated]
        return [started] * is_new + [finished] * (after.phase != seen.phase), after
    kinds = list(_transition(seen.source_type, seen.phase, after.phase))
    if isinstance(resource, Instance) and phase is Phase.RUNNING:
        after = _as_running(after, resource)
        rebooted = after.restarts != seen.restarts and seen.phase == Phase.RUNNING
        kinds += [_RESTARTED] * (rebooted and not seen.restart_reported)
        kinds += [_RESIZED] * (after.instance_class != seen.instance_class)
    if isinstance(resource, Instance):
        after = replace(after, failed=resource.status == FAILED)
        kinds += [_failure(resource)] * (after.failed and not seen.failed)
    if isinstance(resource, Cluster):
        version = resource.state.pending_upgrade.build.version
        if version not in {"", seen.offered_version}:
            kinds.append(("maintenance", 156, f"A minor version upgrade to {version} is available"))
            after = replace(after, offered_version=version)
    return kinds, after


def _failure(instance: Instance) -> _Kind:
    cause = instance.start_error or instance.cluster.state.error or "it has not come up in time"
    return "failure", 31, f"DB instance put into failed state. {cause}"


def _transition(source_type: str, old: str, new: str) -> Iterator[_Kind]:
    if old == new:
        return
    if old == Phase.NEW:
        yield _CREATED[source_type]
    if (old, new) == (Phase.PAUSED, Phase.RUNNING):
        yield _RESUMED
    if left := _LEFT.get((source_type, old)):
        yield left
    if entered := _ENTERED.get((source_type, new)):
        yield entered


def _phase(resource: Cluster | Instance | Snapshot) -> Phase | None:
    """A resource's current phase; None while it is between two phases."""
    if resource.status == STOPPED:
        return Phase.STOPPED
    if resource.status != AVAILABLE:
        return None
    if isinstance(resource, Instance) and resource.cluster.spec.power == ClusterSpec.PAUSED:
        return Phase.PAUSED if resource.cluster.state.phase == ClusterState.PAUSED else None
    starting = {ClusterState.STOPPED, ClusterState.STARTING}
    return (
        None
        if isinstance(resource, Cluster) and resource.state.phase in starting
        else Phase.RUNNING
    )
