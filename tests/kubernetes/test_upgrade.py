"""Goal: a BorealCluster from before the catalog keeps its pods and its data, and stays manageable.

Method: while the control plane and the operator are down, a cluster's store, resource and
StatefulSet are put into the form that release left them in. Then both start again.
"""

import sqlite3
from contextlib import closing

import pytest

from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from tests.kubernetes.api_server import APPS, RESOURCES
from tests.support.waiting import until

LABEL = {"boreal.dev/cluster": "old"}


def scale_down(k8s, workload, prefix):
    k8s.kubectl("scale", workload, "--replicas=0")
    until(lambda: not k8s.pods(prefix))


def former_statefulset(db, resource):
    """What the former operator applied for the resource below."""
    template = db["spec"]["template"]
    template["metadata"]["labels"] |= LABEL
    for spread in template["spec"]["topologySpreadConstraints"]:
        spread["labelSelector"] = {"matchLabels": LABEL}
    (container,) = template["spec"]["containers"]
    container["env"].append({"name": "BOREAL_CLUSTER", "value": "old"})
    container["args"] += ["--setting=app.text=$$(A)", "--setting=work_mem=7MB"]
    container["resources"]["limits"] = {"memory": "3Gi"}
    owner = {key: resource[key] for key in ("apiVersion", "kind")}
    owner |= {"name": "old", "uid": resource["metadata"]["uid"], "controller": True}
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": "old-db", "labels": LABEL, "ownerReferences": [owner]},
        "spec": {
            "replicas": 1,
            "ordinals": {"start": 1},
            "serviceName": "compute",
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": LABEL | {"app.kubernetes.io/component": "compute"}},
            "template": template,
        },
    }


@pytest.mark.long
def test_a_resource_and_its_pods_are_adopted_without_a_restart(k8s):
    k8s.apply("source", engineVersion="16")  # that release had no other major
    k8s.wait_serving("source", "source-db-1")
    k8s.query("source-writer", "create table before_upgrade as select 1")
    scale_down(k8s, "deployment/operator", "operator-")
    clone = ClusterSpec(name="old", origin={"source": "source"})
    k8s.catalog(lambda catalog: catalog.create(clone))
    scale_down(k8s, "statefulset/control", "control-")
    k8s.kubectl("delete", "statefulset/old-db", "--ignore-not-found")

    settings = {"work_mem": "7MB", "app.text": "$(A)"}
    origin = {"from": {"cluster": "source"}}
    k8s.apply("old", settings=settings, resources={"limits": {"memory": "3Gi"}}, **origin)
    finalizer = {"metadata": {"finalizers": ["boreal.dev/drop"]}}
    resource = k8s.api.request("PATCH", f"{RESOURCES}/old", finalizer)
    owner = f"BorealCluster/{resource['metadata']['uid']}"
    status = {"status": {"selector": "any", "clusterId": owner}}
    k8s.api.request("PATCH", f"{RESOURCES}/old/status", status)
    store = k8s.node.claim("data-control-0") / "clusters/old"
    (store / "owner").write_text(owner)
    with closing(sqlite3.connect(store / "control.db")) as connection, connection:
        connection.execute("DELETE FROM spec")
    former = former_statefulset(k8s.api.request("GET", f"{APPS}/statefulsets/db"), resource)
    k8s.kubectl("apply", "--server-side", "--field-manager=boreal-operator", "-f-", given=former)
    until(lambda: "old-db-1" in k8s.pods("old-"))
    pods = k8s.pods("old-db-")

    def is_adopted_unchanged():
        found = k8s.api.request("GET", f"{APPS}/statefulsets/old-db")["metadata"]
        assert (found["generation"], k8s.pods("old-db-")) == (1, pods)
        return "ownerReferences" not in found

    k8s.kubectl("scale", "statefulset/control", "--replicas=1")
    k8s.wait_serving("old", "old-db-1")
    until(is_adopted_unchanged)
    k8s.kubectl("scale", "deployment/operator", "--replicas=1")
    k8s.wait_told("old", "Serving")
    k8s.wait_serving("old", "old-db-1")
    assert is_adopted_unchanged()
    asked = "select *, current_setting('app.text') from before_upgrade"
    assert k8s.query("old-writer", asked) == [(1, "$(A)")]
    for name in ("old", "source"):
        k8s.kubectl("delete", f"borealcluster/{name}")
        k8s.wait_gone(name)
