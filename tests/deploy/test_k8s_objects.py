"""Goal: a further cluster's objects are copies of the first cluster's, and never mix with them.

Method: the Kubernetes runtime's builders run on the manifests as kubectl renders them. (With an API
server: tests/kubernetes.)
"""

import json

import kubernetes_validate
import pytest

from boreal.client.kubernetes_api import ATTRIBUTE
from boreal.names import DEFAULT_TIER
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSize, InstanceSpec
from control_plane.runtime import kubernetes_objects as build
from tests.deploy.manifests import Manifests, matches, render_with

OPTIONS = {
    "settings": {"app.text": "$user $(BOREAL_NAME) $$ a=b", "work_mem": "64MB"},
    "resources": {"requests": {"cpu": 2, "memory": "1Gi"}},
}
SPEC = ClusterSpec(name="dev", attributes={ATTRIBUTE: json.dumps(OPTIONS)})
SIZED = InstanceSpec(name="dev-db-4", tier=0, size=InstanceSize(cpus=0.5, memory_mib=2048))


@pytest.fixture
def made(manifests):
    return objects_of(SPEC, manifests)


@pytest.fixture(scope="module")
def with_mysql(kind_overlay):
    """The manifests with the component `mysql`."""
    return render_with(kind_overlay, "mysql")


def objects_of(spec, manifests):
    """A cluster with two plain instances and a sized one."""
    db, endpoints = (
        manifests.of_kind("StatefulSet")["db"],
        manifests.of_kind("Deployment")["endpoints"],
    )
    before = json.dumps(manifests.objects)
    objects = [
        build.shared_statefulset(spec, db, range(1, 3)),
        build.dedicated_statefulset(spec, db, SIZED),
        *build.endpoints(spec, endpoints, manifests.of_kind("Service").get),
    ]
    assert json.dumps(manifests.objects) == before
    return Manifests(objects)


def instances(made):
    return {pod.name: pod for pod in made.every_pod if pod.component == "compute"}


def test_only_an_instance_with_a_requested_zone_prefers_it(manifests):
    asked = json.dumps({"options": {"AvailabilityZone": "us-west-2e"}})
    zoned = InstanceSpec(name="db-4", tier=DEFAULT_TIER, attributes={"aws": asked})
    db = manifests.of_kind("StatefulSet")["db"]
    pod, other = (
        build.dedicated_statefulset(ClusterSpec(name="main"), db, each)["spec"]["template"]["spec"]
        for each in (zoned, SIZED)
    )
    (term,) = pod["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert term["preference"]["matchExpressions"][0]["values"] == ["b", "us-west-2e"]
    assert not build.is_plain(zoned)
    assert "affinity" not in other


def test_the_objects_are_valid(made):
    for each in made.objects:
        kubernetes_validate.validate(each, "1.35", strict=True)
    assert list(instances(made)) == ["dev-db-1", "dev-db-2", "dev-db-4-0"]


def test_no_service_leads_to_another_cluster(manifests, made):
    for own, other, prefix in ((manifests, made, "boreal"), (made, manifests, "dev")):
        for name in (f"{prefix}-writer", f"{prefix}-reader"):
            assert {pod.component for pod in own.behind(name)} == {"endpoints"}
            selector = {"matchLabels": own.of_kind("Service")[name]["spec"]["selector"]}
            assert not [pod.name for pod in other.every_pod if matches(selector, pod.labels)]


@pytest.mark.parametrize("component", ["compute", "endpoints"])
def test_pods_are_spread_among_those_of_their_cluster_and_component(manifests, made, component):
    for cluster in (manifests, made):
        peers = [pod for pod in cluster.every_pod if pod.component == component]
        for pod in peers:
            for spread in pod.spec["topologySpreadConstraints"]:
                keys = set(spread.get("matchLabelKeys", ())) - {"pod-template-hash"}
                same = {key: pod.labels[key] for key in keys}
                counted = [
                    other.name
                    for other in (*manifests.every_pod, *made.every_pod)
                    if matches(spread["labelSelector"], other.labels)
                    and same.items() <= other.labels.items()
                ]
                assert counted == [each.name for each in peers]


def test_every_pod_is_in_one_disruption_budget(manifests, made):
    """Kubernetes refuses to evict a pod that is in two."""
    budgets = manifests.of_kind("PodDisruptionBudget").items()
    for pod in made.every_pod:
        found = [name for name, each in budgets if matches(each["spec"]["selector"], pod.labels)]
        assert found == [pod.component]


def test_processes_know_their_cluster_and_instances_have_dns_names(manifests, made):
    headless = {"matchLabels": manifests.of_kind("Service")["compute"]["spec"]["selector"]}
    for pod in made.every_pod:
        assert pod.environment["BOREAL_CLUSTER"] == "dev"
        assert matches(headless, pod.labels) is (pod.component == "compute")
        assert pod.container["image"] == manifests.one(pod.component).container["image"]


def test_settings_arrive_unexpanded_and_can_be_imported_again(manifests, made):
    pod = instances(made)["dev-db-1"]
    assert pod.arguments[-2:] == [f"--setting={k}={v}" for k, v in OPTIONS["settings"].items()]
    imported = build.imported_options(pod.workload, manifests.of_kind("StatefulSet")["db"])
    assert json.loads(imported) == OPTIONS


def test_a_size_is_a_limit_that_no_request_exceeds(made):
    pod = instances(made)["dev-db-4-0"]
    assert pod.arguments[-2:] == ["--name=dev-db-4", "--tier=0"]
    assert pod.container["resources"] == {
        "requests": {"cpu": "500m", "memory": "1Gi"},
        "limits": {"cpu": "500m", "memory": "2048Mi"},
    }


@pytest.mark.parametrize(
    ("numbers", "shared"), [((), ()), ((2, 1, 3), (1, 2, 3)), ((1, 3), (1,)), ((4, 1, 3), (3, 4))]
)
def test_the_shared_statefulset_keeps_the_first_candidate(numbers, shared):
    assert tuple(build.shared_ordinals([f"dev-db-{n}" for n in numbers])) == shared


def sql_ports(objects):
    services = objects.of_kind("Service").items()
    found = (each for name, each in services if name.endswith(("-writer", "-reader")))
    return [(port["name"], port["port"]) for each in found for port in each["spec"]["ports"]]


def test_the_component_makes_the_first_cluster_a_mysql_one(with_mysql):
    told = {pod.component for pod in with_mysql.pods if pod.environment.get("BOREAL_ENGINE")}
    assert told == {"control", "compute"}
    assert sql_ports(with_mysql) == [("mysql", 3306)] * 2
    endpoints = [x for x in with_mysql.one("aws").arguments if x.startswith("--endpoint=")]
    assert endpoints[-1] == "--endpoint=boreal-writer:3306"


@pytest.mark.parametrize(("engine", "port"), [("postgres", 5432), ("mysql", 3306)])
def test_a_cluster_has_its_own_engine_whichever_the_first_has(manifests, with_mysql, engine, port):
    for first in (manifests, with_mysql):
        made = objects_of(ClusterSpec(name="dev", engine=engine), first)
        for pod in instances(made).values():
            assert pod.environment.get("BOREAL_ENGINE", "postgres") == engine
            assert len(pod.environment) == len(pod.container["env"])
        assert sql_ports(made) == [(engine, port)] * 2


def test_in_a_region_every_cluster_has_a_global_endpoint(in_region):
    for objects in (in_region, objects_of(SPEC, in_region)):
        (service,) = [name for name in objects.of_kind("Service") if name.endswith("-global")]
        (port,) = objects.of_kind("Service")[service]["spec"]["ports"]
        assert objects.behind(service)
        for pod in objects.behind(service):
            assert f"--global-port={pod.ports[port['targetPort']]}" in pod.arguments
    for each in in_region.objects:
        if "global" in each["metadata"]["name"] or "replicat" in each["metadata"]["name"]:
            kubernetes_validate.validate(each, "1.35", strict=True)


def test_the_opt_out_reaches_the_control_plane(kind_overlay):
    pods = render_with(kind_overlay, "no-like-aurora").pods
    told = {pod.component for pod in pods if pod.environment.get("BOREAL_LIKE_AURORA") == "0"}
    assert told == {"control"}
