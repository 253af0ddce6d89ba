"""What the control plane and its clients both need to know of blue/green deployments. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from boreal.engines import MYSQL, POSTGRES
from boreal.rpc.generated.catalog_pb2 import BlueGreen, BlueGreenState, ClusterSpec, InstanceSpec

PROVISIONING: Final = frozenset(
    {BlueGreen.PUBLISHING, BlueGreen.CLONING, BlueGreen.UPGRADING, BlueGreen.SUBSCRIBING}
)
SWITCHING_OVER: Final = frozenset({BlueGreen.PREPARING, BlueGreen.SWITCHING, BlueGreen.EXCHANGING})
UNDELETABLE: Final = SWITCHING_OVER - {BlueGreen.PREPARING}
"""The stages in which a blue/green deployment cannot be deleted. Until the blue cluster is drained,
deleting the deployment cancels its switchover instead.
"""
DEFAULT_TIMEOUT_S: Final = 300
"""The default time limit of a blue/green switchover."""
READ_ONLY: Final = {POSTGRES: {"default_transaction_read_only": "on"}, MYSQL: {"read_only": "1"}}
"""The settings that make a cluster refuse writes by default, by engine."""


def read_only_settings(spec: ClusterSpec) -> Mapping[str, str]:
    """The settings that make the cluster refuse writes by default."""
    return READ_ONLY.get(spec.engine, {})


def is_active(spec: ClusterSpec) -> bool:
    """Whether the cluster is the blue one of a deployment that is neither completed nor invalid."""
    ended = spec.blue_green.stage in {BlueGreen.COMPLETED, BlueGreen.INVALID}
    return spec.HasField("blue_green") and not ended


def is_deployed(spec: ClusterSpec) -> bool:
    """Whether the cluster is the blue or the green one of an active blue/green deployment."""
    return is_active(spec) or bool(spec.green_of)


def replicating_id(spec: ClusterSpec) -> str:
    """The id of the deployment for which the cluster publishes or subscribes; empty if there is
    none.
    """
    publishes = is_active(spec) and spec.blue_green.stage != BlueGreen.EXCHANGING
    return spec.blue_green.id if publishes else spec.green_of


def writer_first(spec: ClusterSpec, writer: str) -> list[InstanceSpec]:
    """The cluster's instances that are not being deleted, with the writer first.

    A blue/green deployment's green cluster gets their counterparts in this order.
    """
    staying = (each for each in spec.instances if not each.deleting)
    return sorted(staying, key=lambda each: each.name != writer)


def pair_up(
    own: Sequence[InstanceSpec], others: Sequence[InstanceSpec], counterparts: Mapping[str, str]
) -> dict[str, InstanceSpec]:
    """Map the name of each instance in `own` to its counterpart in `others`.

    Instances without an entry in `counterparts` are paired in order.
    """
    pairs = {x.name: y for x in own for y in others if counterparts.get(x.name) == y.name}
    single = [each.name for each in own if each.name not in pairs]
    free = [each for each in others if each not in pairs.values()]
    return pairs | dict(zip(single, free, strict=False))


def details_of(deployment: BlueGreen, state: BlueGreenState) -> list[str]:
    """The messages to show beside a deployment's status: its progress, errors and warnings."""
    texts = (
        deployment.step,
        state.comparison,
        deployment.error,
        state.problem,
        not_compared_text(deployment),
        deployment.warning,
    )
    return list(dict.fromkeys(filter(None, texts)))


def not_compared_text(deployment: BlueGreen) -> str:
    """A message that lists what the last switchover did not compare; empty if it compared
    everything.
    """
    return f"not compared: {'; '.join(deployment.not_compared)}" if deployment.not_compared else ""


def status_of(deployment: BlueGreen, state: BlueGreenState | None = None) -> str:
    """The deployment's status, as AWS names it."""
    if deployment.stage in PROVISIONING:
        return "PROVISIONING"
    if deployment.stage in SWITCHING_OVER:
        return "SWITCHOVER_IN_PROGRESS"
    if deployment.stage == BlueGreen.AVAILABLE:
        if deployment.error:
            return "SWITCHOVER_FAILED"
        return "REPLICATION_DEGRADED" if state and state.replication_fails else "AVAILABLE"
    completed = deployment.stage == BlueGreen.COMPLETED
    return "SWITCHOVER_COMPLETED" if completed else "INVALID_CONFIGURATION"
