"""Replaces the pods of a Kubernetes node that does not come back.

Such a pod cannot be scheduled elsewhere, because its volume is on that node. Deleting its volume
claim lets it start empty on another node and copy its data from its peers.

The nodes themselves are read. The scheduler's message cannot tell a lost node from a live one with
a taint, as it names neither nodes nor taints.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NoReturn

from boreal.client.kubernetes_api import (
    COMPONENT_LABEL,
    NAME_LABEL,
    Namespace,
    Object,
    condition,
    is_ready,
    label,
)
from boreal.errors import BorealError
from boreal.observability import logs

_POLL_S: Final = 10.0
_QUORUM: Final = {"storage": 4, "control": 2, "etcd": 2}
"""How many pods of a component must be ready before the volume of another one is given up."""
_MOST_ABSENT: Final = 2
"""The most pods of a component that may be unready for one to be replaced. It holds for any number
of storage nodes, since any six may be a volume's protection group.
"""
_KUBERNETES_TAINTS: Final = ("node.kubernetes.io/", "node.cloudprovider.kubernetes.io/")
"""The prefixes of the taints that state a node's condition, and not an administrator's intent."""

_log = logs.Log()


async def replace_lost_pods(namespace: Namespace, after_s: int) -> NoReturn:
    """Replace the pods of nodes that have been away for `after_s`, until cancelled."""
    away_since: dict[str, float] = {}
    while True:
        await asyncio.sleep(_POLL_S)
        try:
            pods = await namespace.objects("Pod")
            away, now = await pods_without_node(namespace, pods.values()), time.monotonic()
            away_since = {name: away_since.get(name, now) for name in away}
            for name in replaceable(pods.values()):
                if name in away_since and now - away_since[name] > after_s:
                    for claim in _claims(pods[name]):
                        await namespace.delete("PersistentVolumeClaim", claim)
                    # Its node cannot confirm that it has ended.
                    await namespace.delete("Pod", name, gracePeriodSeconds=0)
                    del away_since[name]
                    _log.warning("pod of a lost node deleted with its volumes", pod=name)
        except BorealError as error:
            _log.warning("cannot replace the pods of lost nodes", why=error.message)


async def pods_without_node(namespace: Namespace, pods: Collection[Object]) -> list[str]:
    """Return the names of the pods that wait for a node which is unreachable or removed."""
    waiting = [pod for pod in pods if _component(pod) in _QUORUM and _waits_for_node(pod)]
    nodes = (await namespace.objects("Node")).values() if waiting else ()
    away = []
    for pod in waiting:
        claims = [await namespace.get("PersistentVolumeClaim", name) for name in _claims(pod)]
        names = [name for claim in claims if (name := claim["spec"].get("volumeName"))]
        volumes = [await namespace.get("PersistentVolume", name) for name in names]
        if is_node_lost(pod, volumes, nodes):
            away.append(pod["metadata"]["name"])
    return away


def replaceable(pods: Collection[Object]) -> list[str]:
    """Return the names of the unready pods whose component keeps its quorum without them."""
    ready = Counter(_component(pod) for pod in pods if is_ready(pod))
    absent = Counter(map(_component, pods)) - ready
    return [
        pod["metadata"]["name"]
        for pod in pods
        if (component := _component(pod)) in _QUORUM
        and not is_ready(pod)
        and ready[component] >= _QUORUM[component]
        and absent[component] <= _MOST_ABSENT
    ]


def is_node_lost(pod: Object, volumes: Collection[Object], nodes: Collection[Object]) -> bool:
    """Whether every node that can have the pod's data is lost: the one that it is on, or else those
    that can mount its PersistentVolumes.
    """
    if name := pod["spec"].get("nodeName"):
        candidates = [node for node in nodes if node["metadata"]["name"] == name]
    else:
        candidates = [node for node in nodes if all(_can_mount(node, each) for each in volumes)]
    return not any(_is_present(node, pod) for node in candidates)


def _component(pod: Object) -> str:
    return label(pod, COMPONENT_LABEL) if label(pod, NAME_LABEL) == "boreal" else ""


def _claims(pod: Object) -> list[str]:
    claims = (volume.get("persistentVolumeClaim") for volume in pod["spec"].get("volumes", ()))
    return [claim["claimName"] for claim in claims if claim]


def _waits_for_node(pod: Object) -> bool:
    """Whether the pod waits for its node to confirm its end, or cannot be scheduled."""
    is_ending = "deletionTimestamp" in pod["metadata"]
    return is_ending or condition(pod, "PodScheduled").get("status") == "False"


def _is_present(node: Object, pod: Object) -> bool:
    """Whether a node is ready, or in maintenance: cordoned, or tainted against the pod."""
    tolerated = {each.get("key") for each in pod["spec"].get("tolerations", ())}
    is_tainted = any(
        taint["key"] not in tolerated and not taint["key"].startswith(_KUBERNETES_TAINTS)
        for taint in node["spec"].get("taints", ())
        if taint["effect"] != "PreferNoSchedule"
    )
    is_live = condition(node, "Ready").get("status") == "True"
    return is_live or is_tainted or bool(node["spec"].get("unschedulable"))


def _can_mount(node: Object, volume: Object) -> bool:
    """Whether a node may match a PersistentVolume's node affinity.

    Only the operator `In` is evaluated. Any other counts as a match, which keeps the volume.
    """
    terms = volume["spec"].get("nodeAffinity", {}).get("required", {}).get("nodeSelectorTerms")
    labels: Mapping[str, str] = node["metadata"].get("labels", {})
    return not terms or any(
        all(
            rule["operator"] != "In" or labels.get(rule["key"]) in rule["values"]
            for rule in term.get("matchExpressions", ())
        )
        for term in terms
    )
