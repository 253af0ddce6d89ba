"""Finds the pod of a process and reads its output, for `boreal logs`."""

from __future__ import annotations

import socket
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing

from boreal.client.kubernetes_api import (
    CLUSTER_LABEL,
    COMPONENT_LABEL,
    NAME_LABEL,
    Namespace,
    Object,
    label,
)
from boreal.errors import BadUsage
from boreal.names import CONTROL, ENDPOINTS, FIRST
from boreal.rpc.generated.diagnostics_pb2 import ProcessLogRequest
from control_plane.runtime.kubernetes_objects import INSTANCE_LABEL


async def read_pod_log(request: ProcessLogRequest) -> AsyncGenerator[bytes]:
    """Stream the log of a process's pod. Raises BadUsage unless exactly one pod matches."""
    namespace = Namespace()
    pods = await namespace.objects("Pod")
    name = choose_pod(pods, request.cluster, request.process, leader=socket.gethostname())
    container = pods[name]["spec"]["containers"][0]["name"]
    async with aclosing(
        namespace.log(name, container, request.lines, follow=request.follow)
    ) as pieces:
        async for data in pieces:
            yield data


def choose_pod(pods: Mapping[str, Object], cluster: str, process: str, *, leader: str) -> str:
    """Return the name of the one pod that `process` names: an instance, a component or a pod."""
    visible = {name: pod for name, pod in pods.items() if _serves(pod, cluster)}
    if process == CONTROL and leader in visible:
        return leader
    fitting = [
        name
        for name, pod in visible.items()
        if process in {name, label(pod, INSTANCE_LABEL), label(pod, COMPONENT_LABEL)}
    ]
    if len(fitting) == 1:
        return fitting[0]
    raise BadUsage(
        f"{process[:80]!r} has {len(fitting) or 'no'} pods; name one of "
        f"{', '.join(sorted(fitting or visible))}"
    )


def _serves(pod: Object, cluster: str) -> bool:
    """Whether the pod is the cluster's or the fleet's. The namespace may have others too."""
    shared = label(pod, COMPONENT_LABEL) not in {"compute", ENDPOINTS}
    own = (label(pod, CLUSTER_LABEL) or FIRST) == cluster
    return label(pod, NAME_LABEL) == "boreal" and (shared or own)
