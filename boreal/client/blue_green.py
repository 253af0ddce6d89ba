"""What the control plane and its clients both need to know of blue/green deployments. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from boreal.engines import POSTGRES
from boreal.rpc.generated.catalog_pb2 import BlueGreen, ClusterSpec

PROVISIONING: Final = frozenset(
    {BlueGreen.PUBLISHING, BlueGreen.CLONING, BlueGreen.UPGRADING, BlueGreen.SUBSCRIBING}
)
SWITCHING_OVER: Final = frozenset({BlueGreen.PREPARING, BlueGreen.SWITCHING, BlueGreen.EXCHANGING})
DEFAULT_TIMEOUT_S: Final = 300
"""For a switchover."""
_READ_ONLY: Final = {POSTGRES: {"default_transaction_read_only": "on"}}
"""MySQL's green is read-only while it has its channel."""


def read_only_settings(spec: ClusterSpec) -> Mapping[str, str]:
    """The settings that make the cluster refuse writes by default."""
    return _READ_ONLY.get(spec.engine, {})


def is_active(spec: ClusterSpec) -> bool:
    """Whether it is the blue cluster of a deployment that may still be switched over, or is."""
    ended = spec.blue_green.stage in {BlueGreen.COMPLETED, BlueGreen.INVALID}
    return spec.HasField("blue_green") and not ended


def is_deployed(spec: ClusterSpec) -> bool:
    """Whether it is either cluster of such a deployment."""
    return is_active(spec) or bool(spec.green_of)


def replicating_id(spec: ClusterSpec) -> str:
    """The deployment for which the cluster publishes or subscribes; empty if there is none."""
    publishes = is_active(spec) and spec.blue_green.stage != BlueGreen.EXCHANGING
    return spec.blue_green.id if publishes else spec.green_of


def status_of(deployment: BlueGreen) -> str:
    """Its status, as AWS names it."""
    if deployment.stage in PROVISIONING:
        return "PROVISIONING"
    if deployment.stage in SWITCHING_OVER:
        return "SWITCHOVER_IN_PROGRESS"
    if deployment.stage == BlueGreen.AVAILABLE:
        return "SWITCHOVER_FAILED" if deployment.error else "AVAILABLE"
    completed = deployment.stage == BlueGreen.COMPLETED
    return "SWITCHOVER_COMPLETED" if completed else "INVALID_CONFIGURATION"
