"""Goal: a serverless instance's pod is resized in place, within what Kubernetes allows.

Method: the manifests run on a real API server (installation.py). There is no kubelet that defers a
resize, so pods as a kubelet reports them are given to the decision directly.
"""

import pytest

from boreal.client.capacity import range_of, set_range
from boreal.errors import BadUsage, Unreachable
from boreal.model.capacity import CapacityRange
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from control_plane.runtime.kubernetes_objects import serverless_resources
from control_plane.runtime.kubernetes_resize import INTERVAL_S, Resizer, next_resources
from tests.kubernetes.api_server import APPS, CORE, RESOURCES
from tests.support.waiting import until

SMALL, LARGE = CapacityRange.parse("0.5:4"), CapacityRange.parse("0.5:8")
_SMALLER_THAN_MAIN = pytest.mark.expects("restart", matching="lower than on the writer")
"""A small clone restarts once, when it replays the WAL record with main's max_connections."""


def pod(asked, granted=None):
    return {
        "metadata": {"name": "a-db-1-0", "uid": "1"},
        "spec": {"containers": [{"name": "compute", "resources": asked}]},
        "status": {"containerStatuses": [{"resources": granted}]},
    }


def test_requests_follow_the_capacity_and_stay_below_the_limits():
    limits = {"cpu": "1", "memory": "8Gi"}
    idle = pod({"limits": limits, "requests": {"cpu": "125m", "memory": "1Gi"}})
    assert next_resources(idle, SMALL, 0) is None
    assert next_resources(idle, SMALL, 2)["requests"] == {"cpu": "500m", "memory": "4096Mi"}
    assert next_resources(idle, SMALL, 9)["requests"] == {"cpu": "999m", "memory": "8192Mi"}


def test_a_deferred_request_is_not_repeated_and_does_not_hold_up_a_new_maximum():
    granted = serverless_resources(SMALL, 1)
    deferred = pod(serverless_resources(SMALL, 3), granted)
    assert next_resources(deferred, SMALL, 3) is None
    assert next_resources(deferred, LARGE, 3) == serverless_resources(LARGE, 1)


class Server:
    def __init__(self):
        self.calls, self.error, self.now = 0, None, 0.0

    async def resize(self, *_):
        self.calls += 1
        if self.error:
            raise self.error


async def test_resizes_are_rate_limited_retried_and_given_up_when_refused():
    server, idle = Server(), pod(serverless_resources(SMALL, 0.5))
    resizer = Resizer(server, lambda: server.now)

    async def calls_after(seconds, bounds, error=None):
        server.now, server.error = server.now + seconds, error
        await resizer.follow(idle, bounds, 2)
        return server.calls

    assert await calls_after(0, SMALL) == 1
    assert await calls_after(INTERVAL_S - 1, SMALL) == 1
    assert await calls_after(0, LARGE, Unreachable("no answer")) == 2
    assert await calls_after(INTERVAL_S, LARGE, BadUsage("no in-place resize")) == 3
    assert resizer.was_refused(idle)
    assert await calls_after(INTERVAL_S, SMALL) == 3


@pytest.mark.long
@_SMALLER_THAN_MAIN
@pytest.mark.parametrize(("before", "after"), [(2, 1), (1, 2)])
def test_a_resource_changes_its_range_without_a_restart(k8s, before, after):
    """Requests shrink with the limits, but grow only `INTERVAL_S` after them."""

    def apply(**spec):
        k8s.apply("flex", **{"from": {"cluster": "main"}}, **spec)

    def resources():
        found = k8s.api.objects(f"{CORE}/pods")["flex-db-1-0"]
        assert found["status"]["qosClass"] == "Burstable"
        return found["spec"]["containers"][0]["resources"]

    def template():
        return k8s.api.objects(f"{APPS}/statefulsets")["flex-db-1"]["spec"]["template"]

    with pytest.raises(AssertionError, match="a multiple of"):
        apply(capacity={"min": 0.7, "max": 1})
    apply(capacity={"min": before - 0.5, "max": before})
    k8s.wait_serving("flex", "flex-db-1")
    limits = resources()["limits"]
    assert (limits["cpu"], limits["memory"]) == (f"{250 * before}m", f"{2 * before}Gi")
    pods, started = k8s.pods("flex-db-"), template()

    memory = f"{2 * after}Gi"
    apply(capacity={"min": after, "max": after})
    k8s.wait_told("flex", f"{after}:{after}")
    until(lambda: resources()["limits"]["memory"] == memory, "the new limits")
    until(lambda: resources()["requests"]["memory"] == memory, "requests of the new capacity")
    assert resources()["requests"]["cpu"] == f"{250 * after - 1}m"
    assert (k8s.pods("flex-db-"), template()) == (pods, started)

    k8s.update("flex", lambda spec: setattr(spec.instances[0], "restarts", 1))
    k8s.wait_serving("flex", "flex-db-1")
    assert template()["spec"]["containers"][0]["resources"]["limits"]["memory"] == memory

    apply()
    until(lambda: range_of(k8s.entries()["flex"].spec) is None, "the range to be removed")
    k8s.api.request("DELETE", f"{RESOURCES}/flex")
    k8s.wait_gone("flex")


@pytest.mark.long
def test_main_becomes_serverless_and_back_without_a_restart(k8s):
    def memory_limit():
        found = k8s.api.objects(f"{CORE}/pods")["db-1"]
        return found["spec"]["containers"][0]["resources"]["limits"]["memory"]

    pods = k8s.pods("db-")
    try:
        k8s.boreal("capacity", "0.5:16")
        until(lambda: memory_limit() == "32Gi", "the limit of the maximum")
        k8s.account().client("rds").modify_db_cluster(
            DBClusterIdentifier="main",
            ServerlessV2ScalingConfiguration={"MinCapacity": 1, "MaxCapacity": 2},
        )
        until(lambda: memory_limit() == "4Gi", "the limit of the new maximum")
        with pytest.raises(AssertionError, match="set in the manifests"):
            k8s.boreal("capacity", "--instance=db-1", "8")
    finally:
        k8s.update("main", lambda spec: set_range(spec, None))
    until(lambda: not k8s.entries()["main"].spec.instances[0].HasField("size"), "no size")
    assert k8s.pods("db-") == pods


@pytest.mark.long
@_SMALLER_THAN_MAIN
def test_a_pod_that_cannot_be_resized_is_replaced_for_a_new_maximum(k8s):
    def is_refused():
        try:
            path = f"{CORE}/pods/db-1/resize?dryRun=All"
            k8s.api.request("PATCH", path, {"metadata": {}})
        except AssertionError:
            return True
        return False

    def memory_limit():
        found = k8s.api.objects(f"{CORE}/pods").get("rigid-db-1-0")
        return found and found["spec"]["containers"][0]["resources"]["limits"]["memory"]

    version, policy = "admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"]}
    rules = {"resourceRules": [rule | {"resources": ["pods/resize"]}]}
    refusal = {"matchConstraints": rules, "validations": [{"expression": "false"}]}
    k8s.api.apply(version, policy, "rigid", spec=refusal)
    binding = {"policyName": "rigid", "validationActions": ["Deny"]}
    k8s.api.apply(version, f"{policy}Binding", "rigid", spec=binding)
    try:
        until(is_refused, "the policy to apply")
        new = ClusterSpec(name="rigid", origin={"source": "main"}, instances=[{"tier": 1}])
        set_range(new, SMALL)
        k8s.catalog(lambda catalog: catalog.create(new))
        k8s.wait_serving("rigid", "rigid-db-1")
        k8s.wait_told("rigid", "0.5:4")
        pods = k8s.pods("rigid-db-")
        k8s.update("rigid", lambda spec: set_range(spec, LARGE))
        until(lambda: memory_limit() == "16Gi", "a pod with the new limits")
        assert k8s.pods("rigid-db-") != pods
    finally:
        k8s.kubectl("delete", f"{policy}Binding/rigid", f"{policy}/rigid")
        k8s.catalog(lambda catalog: catalog.delete("rigid"))
    k8s.wait_gone("rigid")
