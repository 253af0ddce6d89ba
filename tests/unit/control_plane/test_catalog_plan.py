"""Goal: instances start and stop in an order that causes no failover, and bad specs are refused."""

import pytest

from boreal.errors import BadUsage
from boreal.names import INSTANCE_NAMES
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, CustomEndpoint, InstanceSpec, Origin
from control_plane.catalog import validation
from control_plane.catalog.plan import Observed, Plan, plan


def cluster(count, *, deleting=(), **fields):
    names = INSTANCE_NAMES[:count]
    instances = [InstanceSpec(name=name, deleting=name in deleting) for name in names]
    return ClusterSpec(name="dev", instances=instances, **fields)


def step(spec, writer="db-2", *, stalled=False, **seen):
    seen = Observed(writer=writer, **{key: frozenset(value.split()) for key, value in seen.items()})
    return plan(spec, seen, starts_at_once=2, stalled=stalled)


def running(names, switch_to=""):
    return Plan(run=frozenset(names.split()), switch_to=switch_to)


def test_the_last_writer_starts_first_and_the_others_follow_a_few_at_a_time():
    spec = cluster(5)
    assert step(spec) == running("db-2")
    assert step(spec, started="db-2") == running("db-2")
    assert step(spec, started="db-2", serving="db-2") == running("db-1 db-2 db-3")
    later = step(spec, started="db-1 db-2 db-3", serving="db-1 db-2")
    assert later == running("db-1 db-2 db-3 db-4")


def test_a_writer_that_never_serves_does_not_block_the_others_for_ever():
    assert step(cluster(3), started="db-2", stalled=True) == running("db-1 db-2 db-3")


def test_a_suspended_instance_is_not_started():
    assert step(cluster(2), suspended="db-2") == running("db-1")


@pytest.mark.parametrize("power", [ClusterSpec.PAUSED, ClusterSpec.STOPPED])
def test_the_writer_stops_last(power):
    spec = cluster(3, power=power)
    assert step(spec, started="db-1 db-2 db-3") == running("db-2")
    assert step(spec, started="db-2") == running("")


def test_a_writer_is_switched_over_before_it_is_removed():
    spec, both = cluster(2, deleting=["db-2"]), "db-1 db-2"
    assert step(spec, started=both, serving="db-2") == running(both)
    assert step(spec, started=both, serving=both) == running(both, switch_to="db-1")
    assert step(spec, started=both, serving="db-1") == running(both)  # under way
    assert step(spec, started=both, serving="db-1", stalled=True) == running("db-1")
    assert step(spec, "db-1", started=both, serving=both) == running("db-1")
    assert step(cluster(1, deleting=["db-1"]), "db-1", started="db-1", serving="db-1").run == set()


def completed(spec, before):
    hosts = ("127.0.16.129", "127.0.16.130")
    return validation.completed(
        spec, before, instance_names=INSTANCE_NAMES, custom_hosts=hosts, now_ms=7
    )


def test_new_instances_get_names_new_endpoints_get_hosts_and_omitted_instances_are_removed():
    spec = ClusterSpec(
        instances=[InstanceSpec(name="db-2"), InstanceSpec()],
        endpoints={"a": CustomEndpoint(), "b": CustomEndpoint(host="127.0.16.129")},
    )
    spec = completed(spec, cluster(2))
    listed = [(each.name, each.deleting) for each in spec.instances]
    assert listed == [("db-2", False), ("db-3", False), ("db-1", True)]
    assert spec.endpoints["a"].host == "127.0.16.130"


def test_an_endpoint_keeps_a_host_that_is_no_longer_offered():
    before = ClusterSpec(endpoints={"a": CustomEndpoint(host="127.0.16.133")})
    assert completed(before, before).endpoints == before.endpoints
    with pytest.raises(BadUsage, match="no free address"):
        completed(before, ClusterSpec())


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ({"instances": [{}] * 17}, "at most 16"),
        ({"instances": [{"name": "../x"}]}, "named db-1 to db-16"),
        ({"instances": [{"name": "db-1"}] * 2}, "twice"),
        ({"instances": [{"tier": 16}]}, "tier"),
        ({"instances": [{"size": {"cpus": float("nan"), "memory_mib": 512}}]}, "CPUs"),
        ({"instances": [{}], "snapshot": True}, "is a snapshot"),
        ({"endpoints": {"a": {"host": "10.0.0.1"}}}, "no free address"),
        ({"tags": {"big": "x" * 300_000}}, "at most 262144 bytes"),
        ({"power": 9}, "no power state"),
    ],
)
def test_an_invalid_spec_is_refused(fields, why):
    with pytest.raises(BadUsage, match=why):
        completed(ClusterSpec(**fields), ClusterSpec())


@pytest.mark.parametrize("fields", [{"major": 17}, {"deleting": True}, {"origin": Origin(lsn=1)}])
def test_fixed_fields_cannot_be_changed(fields):
    with pytest.raises(BadUsage, match="cannot be changed"):
        validation.check_change(ClusterSpec(**fields), ClusterSpec())


def test_the_name_of_a_pending_final_snapshot_is_taken():
    leaving = ClusterSpec(name="dev", deleting=True, final_snapshot=ClusterSpec(name="last"))
    with pytest.raises(BadUsage, match="already"):
        validation.check_new(ClusterSpec(name="last"), [leaving])
