"""Goal: nodes are drained, lost for good and added while clients write, and no commit is lost.

Method: the steps of docs/kubernetes.md and docs/storage.md on real kubelets, under a ledger. Each
test ends with two storage nodes and one instance in each zone again.
"""

import json
from collections import Counter

import pytest

from tests.kubernetes import kind
from tests.kubernetes.kind import boreal, kubectl
from tests.support.waiting import until

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(1800)]

DRAIN = ("drain", "--ignore-daemonsets", "--delete-emptydir-data")


def pods_on(node, *prefixes):
    return [pod for pod, at in kind.placement().items() if at == node and pod.startswith(prefixes)]


def members():
    """The zone of each storage node that holds `main`."""
    return {row["name"]: row["zone"] for row in kind.status()["storage"]}


def recreate_empty(*pods):
    kubectl("delete", "pvc", *(f"data-{pod}" for pod in pods), "--wait=false")
    kubectl("delete", "pod", *pods)
    until(lambda: kind.names("pods") >= set(pods), "the new pods")


def try_eviction(pod, directory):
    """The API server's answer to a dry run. `kubectl drain` would retry until its timeout."""
    body = directory / "eviction.json"
    body.write_text(
        json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
    )
    path = f"/api/v1/namespaces/boreal/pods/{pod}/eviction?dryRun=All"
    return kubectl("create", f"--raw={path}", f"--filename={body}", check=False)


def test_the_writers_node_is_drained(client, tmp_path):
    writer = kind.status()["writer"]
    node = kind.placement()[writer]
    other = next(each for each in kind.workers() if each != node)
    try:
        kubectl(*DRAIN, node, "--timeout=200s")
        assert pods_on(node, "") == []
        client.progress(5)
        for pod in pods_on(other, "sn-", "control-", "etcd-"):
            assert "disruption budget" in try_eviction(pod, tmp_path), pod
    finally:
        kubectl("uncordon", node)
    kubectl("delete", "pod", writer)  # back to its zone
    kind.wait_healthy()


def test_a_seventh_storage_node_takes_a_members_place(client):
    def zone_of_the_spare():
        nodes = json.loads(boreal("storage", "list", "--json"))["nodes"]
        return next((row["zone"] for row in nodes if row["name"] == "sn-7" and row["alive"]), None)

    before = members()
    kubectl("scale", "statefulset/sn", "--replicas=7")
    kind.rolled_out("statefulset/sn")
    zone = until(zone_of_the_spare, "sn-7 to register")
    leaving = next(name for name in before if before[name] == zone)
    boreal("storage", "drain", leaving)
    assert members().keys() == before.keys() - {leaving} | {"sn-7"}
    client.progress(5)

    boreal("storage", "drain", leaving, "--cancel")
    boreal("storage", "drain", "sn-7")
    kubectl("scale", "statefulset/sn", "--replicas=6")
    kubectl("delete", "pvc", "data-sn-7")
    assert members() == before


def test_a_node_never_returns(client):
    kubectl("set", "env", "deployment/operator", "BOREAL_REPLACE_AFTER=5s")
    kind.rolled_out("deployment/operator")
    (node,) = {at for pod, at in kind.placement().items() if pod.startswith("aws-")}
    storage, quorums = pods_on(node, "sn-"), pods_on(node, "control-", "etcd-")
    instances, singles = pods_on(node, "db-"), pods_on(node, "replicator-", "warehouse-")

    def replaced():
        ready = {name for name, pod in kind.objects("pods").items() if kind.is_ready(pod)}
        return ready >= {*storage, *quorums, *instances}

    with kind.powered_off(node):
        try:
            kubectl("delete", "node", node)
            client.progress(5)
            until(replaced, "the operator to replace its pods", 400)
            if singles:
                recreate_empty(*singles)
            kubectl("delete", "pvc", "aws")
        finally:
            kubectl("set", "env", "deployment/operator", "BOREAL_REPLACE_AFTER=1h")
        kind.install()
        kind.wait_healthy()
        assert sorted(Counter(members().values()).values()) == [3, 3]

    # No claim is left on it, so it stands for a new node in that zone.
    until(lambda: node in kind.names("nodes"), "the node to register")
    until(lambda: not kind.objects("nodes")[node]["spec"].get("taints"), "the node to take pods")
    for pod in instances:
        kubectl("delete", "pod", pod)
    for pods in ([storage[0], *quorums], storage[1:]):
        recreate_empty(*pods)
        kind.wait_healthy()
    assert set(pods_on(node, "sn-", "control-", "etcd-")) == {*storage, *quorums}
    assert sorted(Counter(members().values()).values()) == [2, 2, 2]
