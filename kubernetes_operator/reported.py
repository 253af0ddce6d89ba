"""What a BorealCluster says of its cluster: the columns of `kubectl get`, and a condition. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from boreal.rpc.generated import control_pb2
from kubernetes_operator.wanted import Wanted
from kubernetes_operator.workloads import LABEL


def reported(
    wanted: Wanted,
    found: control_pb2.ClusterStatus,
    before: Mapping[str, Any],
    now: datetime,
) -> dict[str, Any]:
    """The resource's status. `before` is what it was: since when a condition holds."""
    serving = [each.status.instance for each in found.instances if each.status.takes_clients]
    writer = found.writer if found.writer in serving else ""
    readers = len(serving) - bool(writer)
    if writer:
        why, text = "Serving", f"{writer} takes writes"
    elif not wanted.instances:
        why, text = "Resting", "it has no instances; set `instances` to have it serve"
    else:
        why, text = "Starting", "no instance takes writes yet"
    return {
        "writer": writer,
        "readers": f"{readers}/{max(wanted.instances - 1, 0)}",
        "instances": len(serving),
        "selector": f"{LABEL}={wanted.name},app.kubernetes.io/component=compute",
        "conditions": [ready(why, text, before, now)],
    }


def ready(why: str, text: str, before: Mapping[str, Any], now: datetime) -> dict[str, str]:
    """The condition `Ready`, true if it is `Serving`."""
    condition = {
        "type": "Ready",
        "status": "True" if why == "Serving" else "False",
        "reason": why,
        "message": text,
    }
    former: Mapping[str, str] = next(iter(before.get("conditions", ())), {})
    same = former.get("status") == condition["status"]
    since = former["lastTransitionTime"] if same else now.isoformat(timespec="seconds")
    return {**condition, "lastTransitionTime": since}
