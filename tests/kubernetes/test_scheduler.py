"""Goal: the operator reads a real scheduler's messages correctly.

Method: kube-scheduler tries to place a pod whose local volume is on a cordoned, then removed node.
"""

from datetime import UTC, datetime, timedelta

import pytest

from boreal.client.kubernetes_api import COMPONENT_LABEL, NAME_LABEL
from kubernetes_operator.lost_nodes import lost_pods
from tests.deploy.manifests import NAMESPACE
from tests.kubernetes.api_server import CORE, api_server
from tests.kubernetes.test_lost_nodes import storage
from tests.support.waiting import until


@pytest.fixture
def api(tmp_path):
    with api_server(tmp_path) as server:
        server.start("kube-scheduler", "--kubeconfig=config --secure-port=0 --leader-elect=false")
        server.kubectl("create", "namespace", NAMESPACE)
        until(lambda: "default" in server.objects(f"{CORE}/serviceaccounts"))
        yield server


def test_a_cordoned_node_is_not_lost_and_a_removed_one_is(api):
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

    def is_lost():
        api.apply(
            "v1", "Pod", "sn-6", {NAME_LABEL: "boreal", COMPONENT_LABEL: "storage"}, spec=spec
        )
        until(lambda: "node affinity" in str(api.objects(f"{CORE}/pods")["sn-6"]["status"]))
        pod = api.objects(f"{CORE}/pods")["sn-6"]
        api.kubectl("delete", "pod/sn-6")
        return bool(lost_pods(storage(5, pod), datetime.now(UTC) + timedelta(hours=2), 3600, {}))

    assert not is_lost()
    api.kubectl("delete", "node/a")
    until(is_lost)
