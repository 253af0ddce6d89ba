"""The manifests of deploy/k8s as kubectl renders them, with lookups."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import yaml

from tests.kubernetes.programs import program

DEPLOY = Path(__file__).parents[2] / "deploy"
NAMESPACE = "boreal"
COMPONENT = "app.kubernetes.io/component"
SECRETS = ("control", "storage", "compute", "endpoints", "etcd", "aws", "replicator", "warehouse")
"""The components that have a certificate."""
ZONES = "abc"

_LIMIT_S = 60
_VARIABLE = re.compile(r"\$\$|\$\((\w+)\)")

Object = dict[str, Any]


def certificate_files(component: str) -> tuple[str, ...]:
    """The files in the component's Secret."""
    public = ("server.crt", "server.key") if component in {"compute", "endpoints", "aws"} else ()
    return ("ca.crt", "tls.crt", "tls.key", *public)


def render(folder: Path) -> Manifests:
    """Build a kustomization with the real kustomize. Warnings are errors."""
    output = _run(program("kubectl"), "kustomize", str(folder))
    return Manifests([each for each in yaml.safe_load_all(output) if each])


def render_with(overlay: Path, component: str) -> Manifests:
    """Build a copy of an overlay that has one more component."""
    copy = shutil.copytree(overlay, overlay.with_name(f"with-{component}"))
    file, more = copy / "kustomization.yaml", f"components:\n  - ../../{component}\n"
    file.write_text(file.read_text().replace("components:\n", more))
    return render(copy)


def _run(*command: str) -> str:
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=_LIMIT_S, check=False, cwd="/"
    )
    if done.returncode != 0 or done.stderr.strip():
        raise AssertionError(f"{' '.join(command)} ended with {done.returncode}: {done.stderr}")
    return done.stdout


def matches(selector: Mapping[str, Any] | None, labels: Mapping[str, str]) -> bool:
    """Whether a label selector selects; an absent one selects nothing, an empty one everything."""
    if selector is None:
        return False
    wanted = selector.get("matchLabels", {})
    expressions = selector.get("matchExpressions", [])
    assert all(each["operator"] in {"In", "DoesNotExist"} for each in expressions), "not understood"
    return all(labels.get(key) == value for key, value in wanted.items()) and all(
        labels.get(each["key"]) in each.get("values", [None]) for each in expressions
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Pod:
    """One of the pods a workload is made of, as it is started."""

    name: str
    workload: Object
    zone: str | None = None

    @property
    def labels(self) -> dict[str, str]:
        labels: dict[str, str] = dict(self.workload["spec"]["template"]["metadata"]["labels"])
        # As Kubernetes does when a machine is found for it.
        return labels | ({"topology.kubernetes.io/zone": self.zone} if self.zone else {})

    @property
    def component(self) -> str:
        return self.labels[COMPONENT]

    @property
    def spec(self) -> Object:
        spec: Object = self.workload["spec"]["template"]["spec"]
        return spec

    @property
    def container(self) -> Object:
        (container,) = self.spec["containers"]
        found: Object = container
        return found

    @property
    def ports(self) -> dict[str, int]:
        """Number by name."""
        return {each["name"]: each["containerPort"] for each in self.container["ports"]}

    @property
    def environment(self) -> dict[str, str]:
        """The variables its container is given."""
        known: dict[str, str] = {}
        for each in self.container["env"]:
            known[each["name"]] = _VARIABLE.sub(lambda m: known.get(m[1], m[0]), self._value(each))
        return known

    def _value(self, variable: Mapping[str, Any]) -> str:
        if "value" in variable:
            return str(variable["value"])
        path = variable["valueFrom"]["fieldRef"]["fieldPath"]
        if path == "metadata.name":
            return self.name
        if path == "metadata.namespace":
            return NAMESPACE
        label = re.fullmatch(r"metadata\.labels\['(.+)'\]", path)
        assert label is not None, f"{path} is not understood here"
        return self.labels.get(label[1], "")

    @property
    def arguments(self) -> list[str]:
        """Its command line, `$(NAME)` replaced as the kubelet does."""
        known = self.environment
        words = self.container["args"]
        return [_VARIABLE.sub(lambda m: known[m[1]] if m[1] else "$", word) for word in words]

    @property
    def probes(self) -> dict[str, Object]:
        kinds = ("startupProbe", "readinessProbe", "livenessProbe")
        return {kind: self.container[kind] for kind in kinds if kind in self.container}


class Manifests:
    """All objects of one rendering."""

    def __init__(self, objects: list[Object]) -> None:
        self.objects = objects

    def of_kind(self, kind: str) -> dict[str, Object]:
        """Those objects by name."""
        return {each["metadata"]["name"]: each for each in self.objects if each["kind"] == kind}

    @cached_property
    def workloads(self) -> list[Object]:
        return [each for each in self.objects if each["kind"] in {"StatefulSet", "Deployment"}]

    @cached_property
    def every_pod(self) -> list[Pod]:
        """Every pod there will be, in a zone that the scheduler could choose."""
        return [pod for workload in self.workloads for pod in pods_of(workload)]

    @cached_property
    def pods(self) -> list[Pod]:
        """Those that run a process of ours."""
        return [pod for pod in self.every_pod if pod.container["image"].startswith("boreal:")]

    def one(self, component: str) -> Pod:
        """Any pod of a component."""
        return next(pod for pod in self.every_pod if pod.component == component)

    def behind(self, service: str) -> list[Pod]:
        """The pods a Service leads to."""
        selector = {"matchLabels": self.of_kind("Service")[service]["spec"]["selector"]}
        return [pod for pod in self.every_pod if matches(selector, pod.labels)]


def pods_of(workload: Object) -> Iterator[Pod]:
    """The pods of a StatefulSet or Deployment."""
    name, spec = workload["metadata"]["name"], workload["spec"]
    start = spec.get("ordinals", {}).get("start", 0)
    for number in range(spec["replicas"]):
        yield Pod(name=f"{name}-{start + number}", workload=workload, zone=ZONES[number % 3])
