"""What runs for a cluster: the same as for the first one. Pure."""

from __future__ import annotations

import re
from copy import deepcopy
from dataclasses import dataclass
from typing import Any

from kubernetes_operator.wanted import GROUP, Wanted

Object = dict[str, Any]

LABEL = f"{GROUP}/cluster"
NAME = "app.kubernetes.io/name"
COMPONENT = "app.kubernetes.io/component"
_OTHERS = "boreal-cluster"
"""The name of endpoints other than the first cluster's. Its Services must not lead to them."""
_EXPANDED = re.compile(r"\$(?=[$(])")
"""In a container's arguments Kubernetes replaces $(NAME) by a variable, and $$ by $."""


@dataclass(frozen=True, slots=True, kw_only=True)
class First:
    """What runs for the first cluster, as Kubernetes has it."""

    instances: Object
    """The StatefulSet `db`."""
    endpoints: Object
    """The Deployment `endpoints`."""
    writer: Object
    reader: Object
    """Services."""

    @property
    def version(self) -> tuple[int, int]:
        """Another one once what runs was changed."""
        return (
            self.instances["metadata"]["generation"],
            self.endpoints["metadata"]["generation"],
        )


def instances_name(cluster: str) -> str:
    """The StatefulSet's. Its pods, and so the instances, are called NAME-db-1, NAME-db-2 ..."""
    return f"{cluster}-db"


def is_instance(pod: Object, cluster: str) -> bool:
    """Whether the pod is one of the cluster's instances."""
    labels = pod["metadata"].get("labels") or {}
    return (labels.get(LABEL), labels.get(COMPONENT)) == (cluster, "compute")


def beyond(instance: str, wanted: Wanted) -> bool:
    """Whether an instance is one more than there are to be."""
    return int(instance.rpartition("-")[2]) > wanted.instances


def workloads(wanted: Wanted, first: First, owner: Object) -> list[Object]:
    """Everything that runs for a cluster. `owner` is the reference to its resource."""
    return [
        _instances(wanted, first.instances, owner),
        _endpoints(wanted, first.endpoints, owner),
        _service(wanted, first.writer, owner),
        _service(wanted, first.reader, owner),
    ]


def _instances(wanted: Wanted, first: Object, owner: Object) -> Object:
    template = _template(wanted, first)
    container = template["spec"]["containers"][0]
    options = (f"--setting={name}={value}" for name, value in wanted.settings.items())
    container["args"] += [_EXPANDED.sub("$$", option) for option in options]
    container["resources"] |= wanted.resources
    labels = template["metadata"]["labels"]
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": _metadata(instances_name(wanted.name), wanted, owner),
        "spec": {
            "replicas": wanted.instances,
            "ordinals": {"start": 1},
            "serviceName": first["spec"]["serviceName"],
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": {LABEL: wanted.name, COMPONENT: labels[COMPONENT]}},
            "template": template,
        },
    }


def _endpoints(wanted: Wanted, first: Object, owner: Object) -> Object:
    template = _template(wanted, first)
    labels = template["metadata"]["labels"]
    labels[NAME] = _OTHERS
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": _metadata(f"{wanted.name}-endpoints", wanted, owner),
        "spec": {
            "replicas": first["spec"]["replicas"],
            "selector": {"matchLabels": {LABEL: wanted.name, COMPONENT: labels[COMPONENT]}},
            "strategy": first["spec"]["strategy"],
            "template": template,
        },
    }


def _service(wanted: Wanted, first: Object, owner: Object) -> Object:
    role = first["metadata"]["name"].rpartition("-")[2]
    ports = [
        {key: port[key] for key in ("name", "port", "targetPort")}
        for port in first["spec"]["ports"]
    ]
    component = first["spec"]["selector"][COMPONENT]
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": _metadata(f"{wanted.name}-{role}", wanted, owner),
        "spec": {"ports": ports, "selector": {LABEL: wanted.name, COMPONENT: component}},
    }


def _template(wanted: Wanted, first: Object) -> Object:
    """The first cluster's pods, for this one."""
    template: Object = deepcopy(first["spec"]["template"])
    template["metadata"].setdefault("labels", {})[LABEL] = wanted.name
    for spread in template["spec"].get("topologySpreadConstraints", ()):
        spread["labelSelector"] = {"matchLabels": {LABEL: wanted.name}}
    container = template["spec"]["containers"][0]
    container.setdefault("env", []).append({"name": "BOREAL_CLUSTER", "value": wanted.name})
    return template


def _metadata(name: str, wanted: Wanted, owner: Object) -> Object:
    return {"name": name, "labels": {LABEL: wanted.name}, "ownerReferences": [owner]}
