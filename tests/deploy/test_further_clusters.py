"""Goal: what the operator runs for a cluster is what runs for the first one, and never in its way.

Method: the manifests as kubectl renders them, and what is made of them. (On Kubernetes itself:
tests/kubernetes.)
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import kubernetes_validate
import pytest

from boreal.errors import BadUsage
from boreal.rpc.generated import compute_pb2, control_pb2
from kubernetes_operator.reported import reported
from kubernetes_operator.wanted import Wanted, read
from kubernetes_operator.workloads import First, Object, beyond, workloads
from tests.deploy.manifests import COMPONENT, Manifests, matches

NOW = datetime(2026, 12, 20, 12, tzinfo=UTC)
OWNER = {"apiVersion": "boreal.dev/v1", "kind": "BorealCluster", "name": "dev", "uid": "1"}


def wanted(**spec: Any) -> Wanted:
    return read("dev", spec, NOW)


@pytest.fixture
def made(manifests: Manifests) -> Manifests:
    """What runs for a clone of two instances."""
    return Manifests(workloads(wanted(instances=2), first(manifests), OWNER))


def first(manifests: Manifests) -> First:
    services = manifests.of_kind("Service")
    return First(
        instances=manifests.of_kind("StatefulSet")["db"],
        endpoints=manifests.of_kind("Deployment")["endpoints"],
        writer=services["boreal-writer"],
        reader=services["boreal-reader"],
    )


def test_kubernetes_takes_it(made: Manifests) -> None:
    for each in made.objects:
        kubernetes_validate.validate(each, "1.35", strict=True)
    assert [pod.name for pod in made.every_pod if pod.component == "compute"] == [
        "dev-db-1",
        "dev-db-2",
    ]


def test_nobody_of_one_cluster_is_led_to_another(manifests: Manifests, made: Manifests) -> None:
    clients = ("boreal-writer", "boreal-reader")
    for service in (manifests.of_kind("Service")[name] for name in clients):
        selector = {"matchLabels": service["spec"]["selector"]}
        assert not [pod.name for pod in made.every_pod if matches(selector, pod.labels)]
    for name in ("dev-writer", "dev-reader"):
        assert {pod.component for pod in made.behind(name)} == {"endpoints"}
        selector = {"matchLabels": made.of_kind("Service")[name]["spec"]["selector"]}
        assert not [pod.name for pod in manifests.every_pod if matches(selector, pod.labels)]


def test_its_processes_know_whose_they_are_and_have_names(
    manifests: Manifests, made: Manifests
) -> None:
    headless = {"matchLabels": manifests.of_kind("Service")["compute"]["spec"]["selector"]}
    for pod in made.every_pod:
        assert pod.environment["BOREAL_CLUSTER"] == "dev"
        assert matches(headless, pod.labels) is (pod.component == "compute")
        like = manifests.one(pod.component)
        assert pod.container["image"] == like.container["image"]
        assert pod.labels[COMPONENT] == like.labels[COMPONENT]  # which network policies go by


def test_what_a_resource_says_of_its_instances_is_heeded(manifests: Manifests) -> None:
    asked = wanted(settings={"work_mem": "64MB"}, resources={"requests": {"memory": "8Gi"}})
    before = first(manifests)
    instances: Object = workloads(asked, before, OWNER)[0]
    (container,) = instances["spec"]["template"]["spec"]["containers"]
    assert container["args"][-1] == "--setting=work_mem=64MB"
    assert container["resources"]["requests"] == {"memory": "8Gi"}
    assert container["resources"]["limits"]
    assert "BOREAL_CLUSTER" not in str(before)


def test_kubernetes_expands_nothing_in_a_setting(manifests: Manifests) -> None:
    asked = wanted(settings={"app.text": "$user $(BOREAL_NAME) $$"})
    instances: Object = workloads(asked, first(manifests), OWNER)[0]
    (container,) = instances["spec"]["template"]["spec"]["containers"]
    assert container["args"][-1] == "--setting=app.text=$user $$(BOREAL_NAME) $$$"


def test_a_clone_that_exists_needs_no_readable_time() -> None:
    assert read("dev", {"from": {"cluster": "main", "at": "soon"}}, NOW, begun=True).moment is None


def test_how_long_ago_is_counted_from_the_resource_on() -> None:
    clone = wanted(**{"from": {"cluster": "main", "at": "10 minutes ago"}})
    assert clone.source == "main"
    assert clone.moment.at == NOW - timedelta(minutes=10)
    assert wanted().source == ""


@pytest.mark.parametrize(
    ("name", "spec", "why"),
    [
        ("main", {}, "the first cluster"),
        ("Dev", {}, "name"),
        ("dev", {"from": {"at": "14:05"}}, "from.cluster"),
        ("dev", {"from": {"cluster": "main", "at": "soon"}}, "no moment"),
        ("dev", {"settings": {"synchronous_standby_names": ""}}, "`settings`: synchronous_standby"),
        ("dev", {"settings": {" FSync ": "off"}}, "fsync cannot be changed"),
        ("dev", {"settings": {"fsync=off #": ""}}, "no name of a setting"),
        ("dev", {"settings": {"work_mem": "1MB\nfsync=off"}}, "no line"),
        ("dev", {"lastSnapshot": "Final_1"}, "`lastSnapshot`"),
        ("dev", {"lastSnapshot": "dev"}, "`lastSnapshot`"),
    ],
)
def test_a_resource_that_makes_no_sense_is_refused(name: str, spec: Object, why: str) -> None:
    with pytest.raises(BadUsage, match=why):
        read(name, spec, NOW)


def instance(name: str, *, serves: bool) -> control_pb2.InstanceStatus:
    status = compute_pb2.ComputeStatus(instance=name, takes_clients=serves)
    return control_pb2.InstanceStatus(status=status, alive=serves)


def test_the_columns_tell_who_serves_and_since_when() -> None:
    starting = control_pb2.ClusterStatus(instances=[instance("dev-db-1", serves=False)])
    asked = wanted(instances=3)
    before = reported(asked, starting, {}, NOW)
    assert (before["writer"], before["readers"]) == ("", "0/2")
    assert before["conditions"][0]["reason"] == "Starting"
    serving = control_pb2.ClusterStatus(
        writer="dev-db-2",
        instances=[instance("dev-db-1", serves=True), instance("dev-db-2", serves=True)],
    )
    later = NOW + timedelta(seconds=30)
    after = reported(asked, serving, before, later)
    assert (after["writer"], after["readers"]) == ("dev-db-2", "1/2")
    (condition,) = after["conditions"]
    assert (condition["status"], condition["lastTransitionTime"]) == ("True", later.isoformat())
    again = reported(asked, serving, after, later + timedelta(hours=1))
    assert again == after
    rests = reported(wanted(instances=0), control_pb2.ClusterStatus(), after, later)
    assert rests["conditions"][0]["reason"] == "Resting"


def test_who_is_one_too_many() -> None:
    assert [beyond(f"dev-db-{number}", wanted(instances=2)) for number in (1, 2, 3)] == [
        False,
        False,
        True,
    ]
