"""Boreal on kind: the existing cluster, or a temporary one."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import psycopg

from boreal.names import HOST
from tests.deploy.docker_engine import docker, run
from tests.deploy.manifests import DEPLOY, NAMESPACE
from tests.support import sql
from tests.support.aws_account import Account
from tests.support.ports import free_ports
from tests.support.services import unavailable
from tests.support.waiting import until

MACHINES = ("boreal-worker", "boreal-worker2", "boreal-worker3")
_IMAGE = "boreal:dev"
_KIND = "kind-boreal"
_WRITER_PORT = 55432
_AWS_PORT = 7300
_SECRETS = DEPLOY / "k8s/overlays/kind/secrets"
_UP_S = 1500.0
_SOON_S = 180.0

Object = dict[str, Any]


def kubectl(*arguments: str, check: bool = True, timeout_s: float = _SOON_S) -> str:
    """Run kubectl in Boreal's namespace, and return its output."""
    command = ["kubectl", "--context", _KIND, "--namespace", NAMESPACE, *arguments]
    return run(command, timeout_s=timeout_s, check=check)


def names(kind: str, *arguments: str) -> set[str]:
    """The names of the objects of a kind."""
    found = json.loads(kubectl("get", kind, "--output=json", *arguments))
    return {each["metadata"]["name"] for each in found["items"]}


def boreal(*arguments: str) -> str:
    """The command, run beside a control plane."""
    return kubectl("exec", "control-0", "--", "boreal", "--control", "control:7000", *arguments)


def password() -> str:
    return (_SECRETS / "master-password").read_text().strip()


def main_dsn() -> str:
    """The first cluster's, at the port that kind publishes."""
    return f"postgresql://boreal:{password()}@{HOST}:{_WRITER_PORT}/postgres"


def apply(name: str, spec: Mapping[str, Any]) -> None:
    """Apply a BorealCluster. CalledProcessError if the API server refuses it."""
    resource = {
        "apiVersion": "boreal.dev/v1",
        "kind": "BorealCluster",
        "metadata": {"name": name},
        "spec": spec,
    }
    command = ["kubectl", "--context", _KIND, "--namespace", NAMESPACE, "apply", "--filename=-"]
    subprocess.run(command, input=json.dumps(resource), text=True, check=True, timeout=60)


@contextmanager
def applied(name: str, spec: Mapping[str, Any]) -> Iterator[str]:
    """A BorealCluster for the block. Yields its connection string."""
    apply(name, spec)
    try:
        with _forwarded(f"service/{name}-writer") as port:
            yield f"postgresql://boreal:{password()}@{HOST}:{port}/postgres"
    finally:
        kubectl("delete", "borealcluster", name, "--timeout=170s")


@contextmanager
def aws_account() -> Iterator[Account]:
    """AWS's tools, set up as in docs/kubernetes.md."""
    exports = (_SECRETS / "aws.env").read_text()
    with _forwarded("service/boreal-aws", _AWS_PORT) as port:
        yield Account(exports.replace(f":{_AWS_PORT}", f":{port}"))


@contextmanager
def _forwarded(service: str, to: int = 5432) -> Iterator[int]:
    """A port of this machine that leads to a Service, from when it has a pod on."""
    until(lambda: _leads_somewhere(service), f"{service} to lead to a pod")
    (port,) = free_ports(1)
    command = ["kubectl", "--context", _KIND, "--namespace", NAMESPACE]
    forwarding = subprocess.Popen([*command, "port-forward", service, f"{port}:{to}"])
    try:
        yield port
    finally:
        forwarding.terminate()
        forwarding.wait()


def _leads_somewhere(service: str) -> bool:
    name = service.partition("/")[2]
    selector = f"kubernetes.io/service-name={name}"
    slices = json.loads(kubectl("get", "endpointslices", f"--selector={selector}", "--output=json"))
    endpoints = [each for found in slices["items"] for each in found.get("endpoints") or ()]
    return any(each["conditions"].get("ready") for each in endpoints)


def query(dsn: str, statement: str) -> list[tuple[Any, ...]]:
    """The rows, once the server answers."""
    return sql.query(lambda: psycopg.connect(dsn, connect_timeout=10, autocommit=True), statement)


def is_healthy() -> bool:
    """Whether all storage nodes have the WAL, and all instances serve."""
    try:
        status = json.loads(boreal("status", "--json"))
    except (AssertionError, ValueError):  # that control plane is among what is missing
        return False
    lags = [row["lag_bytes"] for row in status["storage"] if row["alive"]]
    near = all(lag is not None and lag < 65536 for lag in lags)
    serving = [row for row in status["compute"] if row["alive"] and row["takes_clients"]]
    return near and len(lags) == 6 and len(serving) == 3


@contextmanager
def kind_cluster() -> Iterator[None]:
    """Boreal runs within the block. Skips the test if a prerequisite is missing."""
    for program in ("docker", "kind", "kubectl"):
        if shutil.which(program) is None:
            unavailable(f"{program} is not installed")
    if "Server Version" not in docker("info", check=False):
        unavailable("no Docker engine answers")
    if _IMAGE not in docker("images", "--format={{.Repository}}:{{.Tag}}"):
        unavailable(f"there is no image {_IMAGE}: `make image`")
    if "boreal" in run(["kind", "get", "clusters"], timeout_s=60).split():
        yield
        return
    try:
        run([str(DEPLOY / "kind" / "up.sh")], timeout_s=_UP_S)
        yield
    finally:
        run([str(DEPLOY / "kind" / "down.sh")], timeout_s=_SOON_S)
