"""Which operations on one cluster exclude each other. Pure.

A request is checked before it is stored. Major upgrades and switchovers check again before their
commit, since an earlier release may have stored both operations of a pair.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import Final

from boreal.client.blue_green import is_deployed
from boreal.client.upgrades import UNDER_WAY, is_major
from boreal.errors import BadUsage, NotNow
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Upgrade
from boreal.system.advice import Selection
from control_plane.cluster.durable_state import DurableState
from control_plane.cluster.membership import Stage


class Operation(Enum):
    """A long-running operation or state of a cluster that can exclude others.

    The value completes the message "the cluster cannot ...".
    """

    BLUE_GREEN = "get a blue/green deployment"
    MAJOR_UPGRADE = "be upgraded to another major version"
    SCHEDULED_MAJOR_UPGRADE = "be upgraded to another major version later"
    MINOR_UPGRADE = "be upgraded"
    INTEGRATION = "get an integration"
    GLOBAL_CLUSTER = "become a member of a global cluster"
    STOP = "be stopped"
    PAUSE = "be paused"
    BACKTRACK = "be backtracked"
    DELETION = "be deleted"


_INTERRUPTIONS: Final = {Operation.STOP, Operation.PAUSE, Operation.BACKTRACK, Operation.DELETION}
_FOLLOWERS: Final = {Operation.INTEGRATION, Operation.GLOBAL_CLUSTER}
_EXCLUDES: Final = {
    Operation.BLUE_GREEN: set(Operation),
    Operation.MAJOR_UPGRADE: _FOLLOWERS | _INTERRUPTIONS,
    Operation.SCHEDULED_MAJOR_UPGRADE: _FOLLOWERS,
    Operation.GLOBAL_CLUSTER: _INTERRUPTIONS,
    Operation.INTEGRATION: {Operation.DELETION},
}
"""The operations that each operation excludes. A pair is listed once, and holds both ways."""
_ENDS: Final = {
    Operation.BLUE_GREEN: Operation.PAUSE,
    Operation.MAJOR_UPGRADE: Operation.PAUSE,
    Operation.DELETION: Operation.MAJOR_UPGRADE,
}
"""The operation that each requested operation ends, and is therefore not excluded by."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    """Why an operation cannot begin."""

    reason: str
    """A message with the cause and the remedy, which refers to the cluster as "it"."""
    retryable: bool


def check(spec: ClusterSpec, durable: DurableState, requested: Operation) -> None:
    """Raise BadUsage, or NotNow if a retry makes sense, unless the operation can begin."""
    if found := refusal(spec, durable, requested):
        error = NotNow if found.retryable else BadUsage
        raise error(f"{spec.name} cannot {requested.value}: {found.reason}")


def refusal(
    spec: ClusterSpec,
    durable: DurableState,
    requested: Operation,
    *,
    part_of: Operation | None = None,
) -> Refusal | None:
    """Return why `requested` cannot begin on the cluster, or None if it can.

    `part_of` names an operation that `requested` belongs to, which does not exclude it.
    """
    present, membership = _present(spec, durable), durable.membership
    is_read_replica = membership.record.read_replicas and not membership.is_primary
    if requested is Operation.DELETION and (is_read_replica or not membership.is_member):
        present.pop(Operation.GLOBAL_CLUSTER, None)  # its deletion detaches it
    for other, reason in present.items():
        excluded = other in _EXCLUDES.get(requested, ()) or requested in _EXCLUDES.get(other, ())
        if excluded and other not in {part_of, _ENDS.get(requested)}:
            return Refusal(reason=reason, retryable=_is_retryable(requested, other))
    return None


def _is_retryable(requested: Operation, present: Operation) -> bool:
    """Whether a request that `present` excludes is worth retrying later.

    The answer determines exit codes and AWS error codes.
    """
    if requested is Operation.PAUSE:  # auto-pause keeps asking, but is off in a global cluster
        return present is not Operation.GLOBAL_CLUSTER
    if present is Operation.MAJOR_UPGRADE:
        return requested is not Operation.BLUE_GREEN
    return present is Operation.BACKTRACK


def _present(spec: ClusterSpec, durable: DurableState) -> dict[Operation, str]:
    """Return the operations in progress on the cluster, each with its `Refusal.reason`."""
    found = {}
    if spec.deleting:
        found[Operation.DELETION] = "it is being deleted"
    if durable.membership.stage is not Stage.ALONE:
        found[Operation.GLOBAL_CLUSTER] = _membership(spec, durable)
    if names := sorted(each.name for each in spec.integrations.values()):
        found[Operation.INTEGRATION] = (
            f"it is the source of a zero-ETL integration: {', '.join(names)}. Delete that first: "
            f"`boreal integration drop {names[0]}`"
        )
    if is_deployed(spec):
        found[Operation.BLUE_GREEN] = (
            "it is a part of a blue/green deployment; `boreal blue-green delete` ends that"
        )
    if spec.upgrade.stage in {Upgrade.SCHEDULED, *UNDER_WAY}:
        found[_kind_of(spec.upgrade)] = (
            "it is being upgraded, or about to be; wait, or use `boreal upgrade --cancel`"
        )
    if spec.power == ClusterSpec.STOPPED:
        found[Operation.STOP] = "it is stopped; start it first"
    if spec.power == ClusterSpec.PAUSED:
        found[Operation.PAUSE] = "it is paused; turn auto-pause off, and connect to resume it"
    if durable.volume and durable.switch and not durable.switch.adopts:
        found[Operation.BACKTRACK] = "a backtrack is under way; wait for its end"
    # The request may name another cluster, such as a clone of this one.
    return {x: Selection(cluster=spec.name).complete(reason) for x, reason in found.items()}


def _kind_of(upgrade: Upgrade) -> Operation:
    if not is_major(upgrade):
        return Operation.MINOR_UPGRADE
    is_scheduled = upgrade.stage == Upgrade.SCHEDULED
    return Operation.SCHEDULED_MAJOR_UPGRADE if is_scheduled else Operation.MAJOR_UPGRADE


def _membership(spec: ClusterSpec, durable: DurableState) -> str:
    membership = durable.membership
    name = membership.record.name or spec.origin.global_cluster
    if membership.is_primary and membership.record.read_replicas:
        return "it is the source of read replicas; promote or delete them first"
    if membership.record.read_replicas:
        return f"it is a read replica of a cluster in {membership.record.primary}; promote it first"
    return f"it is a member of the global cluster {name}; `boreal global detach` takes it out"
