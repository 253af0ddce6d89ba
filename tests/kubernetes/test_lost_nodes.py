"""Goal: a volume is given up only for a node that is gone, and while enough other pods are ready.

Method: pods as the API server describes them, reduced to the fields that count. (With a real
scheduler: test_scheduler.py. With nodes that die: test_kind_nodes.py.)
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from kubernetes_operator.lost_nodes import lost_pods

NOW = datetime(2026, 12, 24, 12, tzinfo=UTC)
LONG_AGO = (NOW - timedelta(hours=2)).isoformat()
JUST_NOW = (NOW - timedelta(minutes=2)).isoformat()
ELSEWHERE = (
    "0/3 nodes are available: 1 node(s) had untolerated taint, 2 node(s) didn't match "
    "PersistentVolume's node affinity."
)
FULL = "0/3 nodes are available: 3 Insufficient cpu, or didn't match Pod's node affinity/selector."


def pod(name: str, component: str, *, ready: bool = True, **about: Any) -> dict[str, Any]:
    labels = {"app.kubernetes.io/name": "boreal", "app.kubernetes.io/component": component}
    condition = {"type": "Ready", "status": str(ready)}
    return {
        "metadata": {"name": name, "labels": labels, **about.pop("metadata", {})},
        "status": {"conditions": [condition, *about.pop("conditions", ())]},
    }


def unscheduled(message: str, since: str = LONG_AGO) -> dict[str, str]:
    return {
        "type": "PodScheduled",
        "status": "False",
        "message": message,
        "lastTransitionTime": since,
    }


def storage(ready: int, *others: dict[str, Any]) -> list[dict[str, Any]]:
    return [*(pod(f"sn-{n + 1}", "storage") for n in range(ready)), *others]


def names(pods: list[dict[str, Any]]) -> list[str]:
    return lost_pods(pods, NOW, 3600, {})


def test_pods_of_a_lost_node_are_replaced() -> None:
    ending = pod("sn-5", "storage", ready=False, metadata={"deletionTimestamp": LONG_AGO})
    waiting = pod("sn-6", "storage", ready=False, conditions=[unscheduled(ELSEWHERE)])
    assert names(storage(4, ending, waiting)) == ["sn-5", "sn-6"]


def test_while_too_few_others_are_ready_nothing_is_given_up() -> None:
    gone = [
        pod(f"sn-{n}", "storage", ready=False, metadata={"deletionTimestamp": LONG_AGO})
        for n in (4, 5, 6)
    ]
    assert names(storage(3, *gone)) == []
    many = [*gone, *(pod(f"sn-{n}", "storage") for n in (1, 2, 3, 7, 8, 9))]
    assert names(many) == []  # the three may hold the same volume
    assert names(many[1:]) == ["sn-5", "sn-6"]
    alone = pod("control-0", "control", metadata={"deletionTimestamp": LONG_AGO})
    assert names([alone]) == []  # its disk has the only copy of its state


@pytest.mark.parametrize(
    "about",
    [
        {"metadata": {"deletionTimestamp": JUST_NOW}},
        {"conditions": [unscheduled(ELSEWHERE, JUST_NOW)]},
        {"conditions": [unscheduled(FULL)]},
        *(
            {"conditions": [unscheduled(f"0/3 nodes are available: 1 {why}, 2 node(s) {others}.")]}
            for others in (
                "had volume node affinity conflict",
                "didn't match PersistentVolume's node affinity",
            )
            for why in (
                "node(s) were unschedulable",
                "node(s) had untolerated taint {node.kubernetes.io/unschedulable: }",
                "node(s) had untolerated taint {node.kubernetes.io/disk-pressure: }",
                "node(s) had untolerated taint {maintenance: true}",
                "Insufficient memory",
            )
        ),
        {
            "metadata": {"deletionTimestamp": LONG_AGO},
            "conditions": [
                {"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}
            ],
        },
        {},
    ],
)
def test_a_pod_that_is_only_delayed_keeps_its_volume(about: dict[str, Any]) -> None:
    assert names(storage(5, pod("sn-6", "storage", ready=False, **about))) == []


def test_instances_and_foreign_pods_are_left_alone() -> None:
    instance = pod("db-1", "compute", metadata={"deletionTimestamp": LONG_AGO})
    stranger = pod("sn-6", "storage", metadata={"deletionTimestamp": LONG_AGO, "labels": {}})
    assert names(storage(5, instance, stranger)) == []


def test_the_time_of_a_drain_does_not_count_for_a_node_that_is_away_afterwards() -> None:
    away = ELSEWHERE.replace("taint", "taint {node.kubernetes.io/not-ready: }")
    pods = storage(5, pod("sn-6", "storage", ready=False, conditions=[unscheduled(away)]))
    assert not lost_pods(pods, NOW, 3600, {"sn-6": datetime.fromisoformat(JUST_NOW)})
    assert lost_pods(pods, NOW, 3600, {"sn-6": datetime.fromisoformat(LONG_AGO)})


def test_a_terminating_pod_does_not_count_as_a_copy() -> None:
    ending = pod("sn-5", "storage", metadata={"deletionTimestamp": JUST_NOW})
    waiting = pod("sn-6", "storage", ready=False, conditions=[unscheduled(ELSEWHERE)])
    assert names(storage(3, ending, waiting)) == []
