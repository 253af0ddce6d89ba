"""Goal: the operator, with the rights of its manifests, finds a pod whose node is lost.

Method: kube-scheduler tries to place a pod whose local volume is on a node that is tainted, then
also removed. Another node stays tainted, as a control plane's does.
"""

import asyncio
import shutil

import pytest

from boreal.client import kubernetes_api
from boreal.client.kubernetes_api import COMPONENT_LABEL, NAME_LABEL, Namespace
from boreal.names import HOST
from kubernetes_operator.lost_nodes import pods_without_node
from tests.deploy.manifests import DEPLOY, NAMESPACE, render
from tests.kubernetes.api_server import CORE, api_server
from tests.support.waiting import until

ACCESS = {"ServiceAccount", "Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding"}


@pytest.fixture
def api(tmp_path):
    with api_server(tmp_path) as server:
        server.start("kube-scheduler", "--kubeconfig=config --secure-port=0 --leader-elect=false")
        server.kubectl("create", "namespace", NAMESPACE)
        until(lambda: "default" in server.objects(f"{CORE}/serviceaccounts"))
        yield server


@pytest.fixture
def operator(api, tmp_path, monkeypatch):
    """The operator's client."""
    items = [each for each in render(DEPLOY / "k8s" / "base").objects if each["kind"] in ACCESS]
    api.kubectl("apply", "--filename=-", given={"apiVersion": "v1", "kind": "List", "items": items})
    (tmp_path / "token").write_text(api.kubectl("create", "token", "operator").strip())
    shutil.copy(api.authority, tmp_path / "ca.crt")
    monkeypatch.setattr(kubernetes_api, "_ACCOUNT", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", HOST)
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(api.port))
    return Namespace(NAMESPACE)


@pytest.mark.long
def test_a_tainted_node_is_not_lost_and_a_removed_one_is(api, operator):
    status = {
        "allocatable": {"cpu": "1", "memory": "1Gi", "pods": "10"},
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    for name in "abc":
        taints = [] if name == "c" else [{"key": "maintenance", "effect": "NoSchedule"}]
        api.apply("v1", "Node", name, {"at": name}, spec={"taints": taints}, status=status)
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

    api.apply("v1", "Pod", "sn-6", {NAME_LABEL: "boreal", COMPONENT_LABEL: "storage"}, spec=spec)
    until(lambda: "node affinity" in str(api.objects(f"{CORE}/pods")["sn-6"]["status"]))
    pods = api.objects(f"{CORE}/pods").values()
    assert asyncio.run(pods_without_node(operator, pods)) == []
    assert not asyncio.run(operator.is_terminating())
    api.kubectl("delete", "node/a")
    assert asyncio.run(pods_without_node(operator, pods)) == ["sn-6"]
