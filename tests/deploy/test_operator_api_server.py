"""Goal: the operator's refusals reach `kubectl`, and a real scheduler's words are read rightly.

Method: kube-apiserver, kube-scheduler and etcd on loopback, with the manifests applied. The
operator runs in this process under its own service account. No pod runs.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import kopf
import pytest
from kubernetes_asyncio.client import ApiClient, Configuration
from kubernetes_asyncio.dynamic import DynamicClient

from boreal.client.control import ControlClient
from boreal.client.recovery_target import RecoveryTarget
from boreal.waiting import wait_until
from kubernetes_operator.__main__ import handlers
from kubernetes_operator.follower import Follower
from kubernetes_operator.kubernetes import Namespace
from kubernetes_operator.lost_machines import lost
from kubernetes_operator.workloads import COMPONENT, NAME, Object
from tests.deploy.manifests import DEPLOY
from tests.deploy.operator_kit import control_plane, names
from tests.deploy.test_lost_machines import storage
from tests.support.ports import free_ports

_PROGRAMS = ("etcd", "kube-apiserver", "kube-scheduler", "kubectl", "openssl")
_WITHIN_S = 180.0

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not all(map(shutil.which, _PROGRAMS)), reason=f"it needs {_PROGRAMS}"),
]


@dataclass
class ApiServer:
    url: str
    home: Path

    def kubectl(self, *words: str, given: Object | None = None, check: bool = True) -> str:
        options = (f"--kubeconfig={self.home}/config", f"--cache-dir={self.home}")
        done = subprocess.run(
            ["kubectl", *options, *words],
            input=json.dumps(given) if given else "",
            capture_output=True,
            text=True,
            check=False,
            timeout=_WITHIN_S,
        )
        assert not (check and done.returncode), done.stderr
        return done.stdout

    def apply(self, version: str, kind: str, name: str, labels: Any = None, **rest: Any) -> None:
        about = {"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": labels}}
        self.kubectl("apply", "-f-", given=about | rest)

    def message(self, kind: str, name: str) -> str:
        return self.kubectl("get", kind, name, "-o=jsonpath={.status.conditions[0].message}")


def until(true: Callable[[], object]) -> None:
    wait_until(lambda: bool(true()), timeout_s=_WITHIN_S, otherwise=AssertionError)


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    home = tmp_path_factory.mktemp("kubernetes")
    client, peer, url = (f"127.0.0.1:{port}" for port in free_ports(3))
    server = ApiServer(f"https://{url}", home)
    subprocess.run(["openssl", "genrsa", "-out", home / "key", "2048"], check=True)
    (home / "tokens").write_text("admin,admin,admin,system:masters\n")
    for words in (
        ("set-cluster", "it", f"--server={server.url}", "--insecure-skip-tls-verify"),
        ("set-credentials", "it", "--token=admin"),
        ("set-context", "it", "--cluster=it", "--user=it", "--namespace=boreal"),
        ("use-context", "it"),
    ):
        server.kubectl("config", *words)
    with ExitStack() as stack:

        def start(program: str, options: str) -> None:
            log = stack.enter_context((home / f"{program}.log").open("w"))
            process = subprocess.Popen([program, *options.split()], cwd=home, stderr=log)
            stack.enter_context(process)
            stack.callback(process.kill)

        start(
            "etcd",
            f"--listen-client-urls=http://{client} --advertise-client-urls=http://{client} "
            f"--listen-peer-urls=http://{peer}",
        )
        start(
            "kube-apiserver",
            f"--etcd-servers=http://{client} --bind-address=127.0.0.1 --cert-dir=. "
            f"--advertise-address=127.0.0.1 --secure-port={url.partition(':')[2]} "
            "--endpoint-reconciler-type=none --token-auth-file=tokens --authorization-mode=RBAC "
            "--service-account-key-file=key --service-account-signing-key-file=key "
            "--service-account-issuer=test --service-cluster-ip-range=10.0.0.0/24 "
            "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition,PodSecurity",
        )
        until(lambda: server.kubectl("get", "--raw=/readyz", check=False) == "ok")
        start("kube-scheduler", "--kubeconfig=config --secure-port=0 --leader-elect=false")
        server.kubectl("apply", "-k", str(DEPLOY / "k8s/base"))
        server.kubectl("wait", "--for=condition=Established", "crd/borealclusters.boreal.dev")
        yield server


@asynccontextmanager
async def operator(api: ApiServer, control: ControlClient) -> AsyncIterator[None]:
    token = api.kubectl("create", "token", "operator").strip()
    configuration = Configuration(host=api.url)
    configuration.verify_ssl = False
    bearer = {"header_name": "Authorization", "header_value": f"Bearer {token}"}
    async with ApiClient(configuration, **bearer) as client, DynamicClient(client) as dynamic:
        registry, stop = handlers(Follower(control, Namespace(dynamic, "boreal"))), asyncio.Event()

        @kopf.on.login(registry=registry)
        def with_token(**_: Any) -> kopf.ConnectionInfo:
            return kopf.ConnectionInfo(server=api.url, insecure=True, token=token, priority=100)

        running = asyncio.create_task(
            kopf.operator(registry=registry, standalone=True, namespaces=["boreal"], stop_flag=stop)
        )
        try:
            yield
        finally:
            stop.set()
            await running


async def test_refusals_are_in_the_status_and_others_clusters_stay(
    api: ApiServer, tmp_path: Path
) -> None:
    def as_a_user() -> None:
        def apply(name: str, told: str, **spec: Any) -> None:
            spec["from"] = {"cluster": "main"}
            api.apply("boreal.dev/v1", "BorealCluster", name, spec=spec)
            until(lambda: told in api.message("boreal", name))

        apply("theirs", "did not create")
        apply("own", "no instance takes writes", lastSnapshot="theirs")
        apply("own", "fsync cannot be changed", lastSnapshot="theirs", settings={"fsync": "off"})
        assert "fsync" not in api.kubectl("get", "statefulset/own-db", "-o=json")
        api.kubectl("delete", "boreal", "theirs", "own", "--wait=false")
        until(lambda: "there is a cluster theirs already" in api.message("boreal", "own"))
        api.kubectl("patch", "boreal/own", "--type=merge", '-p={"spec":{"lastSnapshot":"last"}}')
        until(lambda: not api.kubectl("get", "boreal", "-o=name"))

    async with control_plane(tmp_path) as control, operator(api, control):
        await control.create_cluster("theirs", "main", RecoveryTarget())
        await asyncio.to_thread(as_a_user)
        assert await names(control) == {"theirs", "last"}


def test_a_cordoned_machine_is_not_lost_and_a_removed_one_is(api: ApiServer) -> None:
    for name in "abc":
        room = {"allocatable": {"cpu": "1", "memory": "1Gi", "pods": "10"}}
        api.apply(
            "v1", "Node", name, {"at": name}, spec={"unschedulable": name == "a"}, status=room
        )
    size = {"storage": "1Gi"}
    disk = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    on_a = {"matchExpressions": [{"key": "at", "operator": "In", "values": ["a"]}]}
    local = {
        "local": {"path": "/none"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [on_a]}},
    }
    api.apply("v1", "PersistentVolume", "disk", spec=disk | local | {"capacity": size})
    bound = {"resources": {"requests": size}, "volumeName": "disk"}
    api.apply("v1", "PersistentVolumeClaim", "data", spec=disk | bound)
    api.kubectl("annotate", "pvc/data", "pv.kubernetes.io/bind-completed=yes")
    spec = {
        "containers": [{"name": "storage", "image": "none"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }

    def is_lost() -> bool:
        api.apply("v1", "Pod", "sn-6", {NAME: "boreal", COMPONENT: "storage"}, spec=spec)
        until(lambda: "node affinity" in api.message("pod", "sn-6"))
        pod = json.loads(api.kubectl("get", "pod/sn-6", "-o=json"))
        api.kubectl("delete", "pod/sn-6")
        return bool(lost(storage(5, pod), datetime.now(UTC) + timedelta(hours=2), 3600))

    assert not is_lost()
    api.kubectl("delete", "node/a")
    until(is_lost)
