"""Boreal on real kubelets: kind's, or those of any cluster with a driver (see README.md here)."""

from __future__ import annotations

import json
import os
import re
import secrets
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from functools import cache
from pathlib import Path
from typing import Any

from boreal.client.kubernetes_api import ZONE_LABEL
from boreal.engines import MYSQL, POSTGRES
from boreal.names import HOST
from boreal.urls import connection_string
from lab.sessions import connect, retrying
from lab.workloads.ledger_run import LedgerRun
from tests.deploy.docker_engine import docker, run
from tests.deploy.manifests import DEPLOY, NAMESPACE
from tests.support.aws_account import Account
from tests.support.ports import free_ports
from tests.support.services import unavailable
from tests.support.waiting import TIMEOUT_S, until

IMAGE = "boreal:dev"
KIND_OVERLAY = DEPLOY / "k8s/overlays/kind"
SECRETS = KIND_OVERLAY / "secrets"
_KIND_DRIVER = str(DEPLOY / "kind/driver.sh")
_DRIVER = os.environ.get("BOREAL_TEST_DRIVER") or _KIND_DRIVER
CONTEXT = os.environ.get("BOREAL_TEST_CONTEXT") or "kind-boreal"
OVERLAY = Path(os.environ.get("BOREAL_TEST_OVERLAY") or KIND_OVERLAY).resolve()
KUBECTL = ("kubectl", "--context", CONTEXT, "--namespace", NAMESPACE)
_CONTROL_PLANE_NODE = "node-role.kubernetes.io/control-plane"
_DEAD_PEER = {
    POSTGRES: "tcp_user_timeout=2000&keepalives_idle=1&keepalives_interval=1",
    MYSQL: "tcp_user_timeout=2000",
}
"""A connection through an endpoint pod that lost power gets no reset: the client must notice."""
_KUBECTL_LOG = re.compile(r"^[IWE]\d{4} .* \w+\.go:\d+\] .*\n", re.MULTILINE)
_AWS_PORT = 7300
_INSTALL_S = 1500.0

Object = dict[str, Any]
_powered_off: set[str] = set()


def kubectl(*arguments: str, check: bool = True, timeout_s: float = TIMEOUT_S) -> str:
    """Run kubectl in Boreal's namespace, and return its output."""
    return _KUBECTL_LOG.sub("", run([*KUBECTL, *arguments], timeout_s=timeout_s, check=check))


def objects(kind: str, *arguments: str) -> dict[str, Object]:
    """The objects of a kind, by name."""
    found = json.loads(kubectl("get", kind, "--output=json", *arguments))
    return {each["metadata"]["name"]: each for each in found["items"]}


def names(kind: str, *arguments: str) -> set[str]:
    """The names of the objects of a kind."""
    return set(objects(kind, *arguments))


def is_ready(pod: Object) -> bool:
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
    gone = "deletionTimestamp" in pod["metadata"] or pod["spec"].get("nodeName") in _powered_off
    return conditions.get("Ready") == "True" and not gone


def placement() -> dict[str, str | None]:
    """The node of each pod."""
    return {name: pod["spec"].get("nodeName") for name, pod in objects("pods").items()}


def zones(*pods: str) -> dict[str, str]:
    """The zone of each pod's node."""
    nodes, placed = objects("nodes"), placement()
    return {pod: nodes[placed[pod]]["metadata"]["labels"][ZONE_LABEL] for pod in pods}


def rolled_out(*workloads: str) -> None:
    """Wait until all pods of each KIND/NAME are up to date and ready."""
    for workload in workloads:
        kubectl("rollout", "status", workload, "--timeout=600s", timeout_s=620)


@cache
def workers() -> list[str]:
    """The names of the driver's nodes 1 to 3."""
    return sorted(names("nodes", f"--selector={ZONE_LABEL},!{_CONTROL_PLANE_NODE}"))


def driver(*arguments: str) -> None:
    run([_DRIVER, *arguments], timeout_s=_INSTALL_S)


@contextmanager
def powered_off(node: str) -> Iterator[None]:
    """The node loses power, and boots with its disk after the block."""
    number = str(workers().index(node) + 1)
    _powered_off.add(node)
    try:
        driver("kill-node", number)
        yield
    finally:
        driver("start-node", number)
        _powered_off.remove(node)


def boreal(*arguments: str) -> str:
    """Run the command in the pod of a live control plane."""
    pods = objects("pods", "--selector=app.kubernetes.io/component=control")
    pod = max(pods, key=lambda name: is_ready(pods[name]))
    return kubectl("exec", pod, "--", "boreal", "--control", "control:7000", *arguments)


def status(cluster: str = "main") -> Object:
    return json.loads(boreal("status", "--json", f"--cluster={cluster}"))


def is_healthy(cluster: str = "main", instances: int = 3) -> bool:
    """Whether six storage nodes have the cluster's WAL, and that many instances serve."""
    try:
        found = status(cluster)
    except AssertionError, ValueError:  # no control plane leads, or that pod is restarting
        return False
    lags = [row["lag_bytes"] for row in found["storage"] if row["alive"]]
    near = all(lag is not None and lag < 1 << 20 for lag in lags)
    serving = [row for row in found["compute"] if row["alive"] and row["takes_clients"]]
    return near and len(lags) == 6 and len(serving) == instances


def wait_healthy() -> None:
    """Wait until every pod is ready and `main` is healthy."""

    def all_ready() -> bool:
        return all(map(is_ready, objects("pods").values()))

    # Twice: just after a node has booted, its pods still have the status from before.
    until(lambda: all_ready() and is_healthy() and all_ready(), "all pods to serve", 2 * TIMEOUT_S)


def password() -> str:
    return (SECRETS / "master-password").read_text().strip()


@cache
def _gateway() -> str:
    """The address of a node that no test stops."""
    node = next(node for name, node in objects("nodes").items() if name not in workers())
    addresses = node["status"]["addresses"]
    return next(each["address"] for each in addresses if each["type"] == "InternalIP")


def node_port(service: str, of_port: int | None = None) -> tuple[str, int]:
    """Make the Service a NodePort, once it exists; return the address of that or its first port."""
    until(lambda: service in names("services"), f"the Service {service}")
    patch = '--patch={"spec": {"type": "NodePort"}}'
    which = f"?(@.port=={of_port})" if of_port else "0"
    output = f"--output=jsonpath={{.spec.ports[{which}].nodePort}}"
    port = kubectl("patch", "service", service, patch, output)
    return _gateway(), int(port)


def service_dsn(service: str, engine: str = POSTGRES) -> str:
    """The master user's connection string, through kube-proxy to any pod of the Service."""
    return f"{connection_string(engine, *node_port(service), password())}?{_DEAD_PEER[engine]}"


def main_dsn() -> str:
    return service_dsn("boreal-writer")


def query(dsn: str, statement: str) -> list[tuple[Any, ...]]:
    """The rows, once the server answers. For either engine."""
    retrying(dsn, lambda session: session.run("select 1"), TIMEOUT_S)
    with closing(connect(dsn, TIMEOUT_S)) as session:
        return session.run(statement)


@contextmanager
def ledger(dsn: str) -> Iterator[LedgerRun]:
    """A client that writes throughout the block. Then every acknowledged commit must be there."""
    query(dsn, "select 1")
    # A session through an endpoint pod that lost power may still hold a lock on the last table.
    with LedgerRun(dsn, f"ledger_{secrets.token_hex(4)}", rate=20, timeout_s=30) as client:
        client.progress(5)
        yield client
        client.progress(5)
    assert client.violations() == []


def apply_objects(*items: Object) -> None:
    """Apply objects that name their namespace. CalledProcessError if one is refused."""
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    command = ["kubectl", "--context", CONTEXT, "apply", "--filename=-"]
    subprocess.run(command, input=text, text=True, check=True, timeout=TIMEOUT_S)


def apply(name: str, spec: Mapping[str, Any]) -> None:
    """Apply a BorealCluster. CalledProcessError if the API server refuses it."""
    resource = {"apiVersion": "boreal.dev/v1", "kind": "BorealCluster", "spec": spec}
    apply_objects(resource | {"metadata": {"name": name, "namespace": NAMESPACE}})


@contextmanager
def applied(name: str, spec: Mapping[str, Any]) -> Iterator[str]:
    """A BorealCluster for the block. Yields its writer's connection string."""
    apply(name, spec)
    try:
        yield service_dsn(f"{name}-writer", spec.get("engine", POSTGRES))
    finally:
        kubectl("delete", "borealcluster", name, "--timeout=230s")


@contextmanager
def aws_account() -> Iterator[Account]:
    """AWS's tools, set up as in docs/kubernetes.md."""
    exports = (SECRETS / "aws.env").read_text()
    rolled_out("deployment/aws")
    with forwarded("service/boreal-aws", _AWS_PORT) as port:
        yield Account(exports.replace(f":{_AWS_PORT}", f":{port}"))


@contextmanager
def forwarded(target: str, to: int, *options: str) -> Iterator[int]:
    """A loopback port that leads to one running pod of KIND/NAME."""
    (port,) = free_ports(1)
    command = [*KUBECTL, *options, "port-forward", f"--address={HOST}", target, f"{port}:{to}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as forwarding:
        try:
            assert "Forwarding" in forwarding.stdout.readline()
            yield port
        finally:
            forwarding.terminate()


def install(overlay: Path = OVERLAY) -> None:
    run([str(DEPLOY / "k8s/secrets.sh"), str(SECRETS)], timeout_s=TIMEOUT_S)
    run([str(DEPLOY / "k8s/install.sh"), CONTEXT, str(overlay)], timeout_s=_INSTALL_S)


@contextmanager
def kind_cluster() -> Iterator[None]:
    """Boreal runs within the block. An existing installation is used as it is."""
    on_kind = _DRIVER == _KIND_DRIVER
    for program in ("docker", "kubectl", "kind" if on_kind else _DRIVER):
        if shutil.which(program) is None:
            unavailable(f"{program} is not installed")
    if "Server Version" not in docker("info", check=False):
        unavailable("no Docker engine answers")
    temporary = on_kind and "boreal" not in run(["kind", "get", "clusters"], timeout_s=60).split()
    try:
        if temporary:
            run([str(DEPLOY / "kind/up.sh")], timeout_s=_INSTALL_S)
        elif "control" not in names("statefulsets"):
            driver("load", IMAGE)
            install()
        elif not SECRETS.exists():
            raise AssertionError(
                f"another checkout installed Boreal; copy its secrets to {SECRETS}"
            )
        yield
    finally:
        if temporary:
            run([str(DEPLOY / "kind/down.sh")], timeout_s=TIMEOUT_S)
