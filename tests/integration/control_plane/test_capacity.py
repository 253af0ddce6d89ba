"""Goal: the catalog keeps a valid capacity range, and tells each instance whether it scales.

Method: the rules are called directly; for heartbeats the service runs in this process.
"""

from __future__ import annotations

from copy import deepcopy

import pytest

from boreal.client.capacity import add_instance, change_range, instance_size, range_of, set_range
from boreal.client.catalog import CatalogClient
from boreal.errors import BadUsage
from boreal.model.capacity import CapacityRange
from boreal.names import INSTANCE_NAMES
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.control_pb2_grpc import ControlStub
from control_plane.catalog.capacity import with_option
from control_plane.catalog.validation import completed
from tests.support.control_plane.fleet import served
from tests.support.control_plane.members import Instance
from tests.support.waiting import TIMEOUT_S

parse = CapacityRange.parse


def stored(spec, before=None):
    return completed(
        spec, before or ClusterSpec(), instance_names=INSTANCE_NAMES, custom_hosts=(), now_ms=1
    )


def changed(before, wanted):
    spec = deepcopy(before)
    change_range(spec, wanted and parse(wanted))
    return stored(spec, before)


def test_sizes_follow_the_maximum_in_a_mixed_cluster():
    spec = changed(stored(ClusterSpec(name="a", instances=[{}])), "0.5:4")
    spec.instances.add(size=instance_size(1))
    add_instance(spec)
    spec = changed(stored(spec), "1:8")
    sizes = [instance_size(acu) for acu in (8, 1, 8)]
    assert [each.serverless for each in spec.instances] == [True, False, True]
    assert [each.size for each in spec.instances] == sizes
    spec = changed(spec, None)
    assert (range_of(spec), [each.size for each in spec.instances]) == (None, sizes)
    assert not any(each.serverless for each in spec.instances)


def test_only_a_minimum_of_0_pauses():
    spec = changed(ClusterSpec(name="a"), "0:4")
    assert spec.pause_after_s == 300
    spec.pause_after_s, spec.power = 7, ClusterSpec.PAUSED
    assert changed(spec, "0:8").pause_after_s == 7
    for other in (changed(spec, "1:8"), changed(spec, None)):
        assert (other.pause_after_s, other.power) == (0, ClusterSpec.RUNNING)


@pytest.mark.parametrize(
    "text", ["", "4", "4:2", "0:0", "0.3:2", "-1:2", "1:385", "nan:2", "1:inf", "1:2:3", "1,5:2"]
)
def test_text_that_is_no_range_is_refused(text):
    with pytest.raises(BadUsage, match="MIN:MAX"):
        parse(text)


@pytest.mark.parametrize(
    "spec",
    [
        {"capacity": {}},
        {"capacity": {"min_acu": float("nan"), "max_acu": 2}},
        {"capacity": {"min_acu": 1, "max_acu": float("inf")}},
        {"instances": [{"serverless": True}]},
    ],
)
def test_a_spec_without_a_valid_range_is_refused(spec):
    with pytest.raises(BadUsage, match="capacity range"):
        stored(ClusterSpec(name="a", **spec))


def test_each_value_of_the_option_applies_once():
    assert with_option(ClusterSpec(), None) is None
    spec = with_option(ClusterSpec(), parse("1:2"))
    set_range(spec, parse("1:8"))
    assert with_option(spec, parse("1:2")) is None
    assert range_of(with_option(spec, None)) == parse("1:8")
    assert range_of(with_option(spec, parse("1:4"))) == parse("1:4")


async def test_an_external_instance_has_the_range_from_its_first_heartbeat(tmp_path):
    async def told():
        answer = await stub.ComputeHeartbeat(instance.request(), timeout=TIMEOUT_S)
        return answer.capacity.max_acu if answer.HasField("capacity") else None

    async with served(tmp_path) as (channel, _, _):
        stub, catalog = ControlStub(channel), CatalogClient(channel)
        instance = Instance(stub, "db-1")
        entry = await catalog.update("", lambda spec: set_range(spec, parse("1:2")))
        assert await told() == 2
        entry = await catalog.wait(entry.spec, lambda e: e.spec.instances, "db-1 to be listed")
        assert (entry.spec.instances[0].external, await told()) == (True, 2)
        await catalog.update("", lambda spec: set_range(spec, parse("1:8")))
        assert await told() == 8
        await catalog.update("", lambda spec: setattr(spec.instances[0], "serverless", False))
        assert await told() is None


@pytest.mark.parametrize(("capacity", "is_slow"), [("0:2", True), ("0.5:2", False)])
async def test_only_a_minimum_of_0_resumes_slowly_and_not_for_a_verb(tmp_path, capacity, is_slow):
    async with served(tmp_path) as (channel, clusters, _):
        catalog, entry = CatalogClient(channel), clusters.get("")
        spec = (await catalog.update("", lambda spec: set_range(spec, parse(capacity)))).spec
        spec.power = ClusterSpec.PAUSED
        entry.save(spec)
        await catalog.resume(spec)
        resumed = await catalog.get("")
        assert (resumed.spec.power, resumed.state.resuming) == (ClusterSpec.RUNNING, is_slow)
        async with catalog.hold("") as held:
            assert not held.state.resuming
        with pytest.raises(BadUsage, match="auto-pause is off"):
            await catalog.pause("", TIMEOUT_S)
