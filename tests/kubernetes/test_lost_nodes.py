"""Goal: a volume is given up only for a node that is gone, and while enough other pods are ready.

Method: objects as the API server describes them, reduced to the fields that count. (With a real
scheduler: test_scheduler.py. With nodes that die: test_kind_nodes.py.)
"""

from __future__ import annotations

import pytest

from kubernetes_operator.lost_nodes import is_node_lost, replaceable

UNREACHABLE = {"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}
MAINTENANCE = {"key": "maintenance", "effect": "NoSchedule"}
DEDICATED = {"key": "dedicated", "effect": "NoSchedule"}


def pod(name, component="storage", *, ready=True, spec=None, **metadata):
    labels = {"app.kubernetes.io/name": "boreal", "app.kubernetes.io/component": component}
    return {
        "metadata": {"name": name, "labels": labels, **metadata},
        "spec": {"tolerations": [{"key": "dedicated"}], **(spec or {})},
        "status": {"conditions": [{"type": "Ready", "status": str(ready)}]},
    }


def node(name, ready="True", **spec):
    return {
        "metadata": {"name": name, "labels": {"at": name}},
        "spec": spec,
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }


def volume(*nodes, operator="In"):
    term = {"matchExpressions": [{"key": "at", "operator": operator, "values": nodes}]}
    return {"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}


def storage(ready, absent):
    return [pod(f"sn-{n + 1}", ready=n < ready) for n in range(ready + absent)]


@pytest.mark.parametrize("spec", [{}, {"nodeName": "a"}], ids=["unscheduled", "terminating"])
@pytest.mark.parametrize(
    ("own", "is_lost"),
    [
        ([], True),
        ([node("a", "Unknown", taints=[UNREACHABLE])], True),
        ([node("a", "Unknown", taints=[UNREACHABLE, DEDICATED])], True),
        ([node("a")], False),
        ([node("a", taints=[MAINTENANCE])], False),
        ([node("a", "Unknown", taints=[UNREACHABLE, MAINTENANCE])], False),
        ([node("a", "Unknown", taints=[UNREACHABLE], unschedulable=True)], False),
    ],
)
def test_only_the_node_with_the_volume_counts(own, is_lost, spec):
    others = [node("b"), node("c", taints=[MAINTENANCE], unschedulable=True)]
    waiting = pod("sn-6", ready=False, spec=spec)
    assert is_node_lost(waiting, [volume("a")], [*own, *others]) == is_lost


@pytest.mark.parametrize(
    "volumes", [[], [{"spec": {}}], [volume("a", "b")], [volume("a", operator="NotIn")]]
)
def test_a_volume_that_a_live_node_may_mount_is_kept(volumes):
    assert not is_node_lost(pod("sn-6", ready=False), volumes, [node("b")])


def test_while_too_few_others_are_ready_nothing_is_given_up():
    assert replaceable(storage(4, 2)) == ["sn-5", "sn-6"]
    assert replaceable(storage(3, 2)) == []
    assert replaceable(storage(6, 3)) == []  # the three may hold the same volume
    assert replaceable([pod("control-0", "control", ready=False)]) == []  # it has the only copy


def test_instances_and_foreign_pods_are_left_alone():
    instance, stranger = pod("db-1", "compute", ready=False), pod("sn-6", ready=False, labels={})
    assert replaceable([*storage(5, 0), instance, stranger]) == []


def test_a_terminating_pod_does_not_count_as_a_copy():
    ending = pod("sn-5", deletionTimestamp="2026-12-24T12:00:00Z")
    assert replaceable([*storage(3, 1), ending]) == []
