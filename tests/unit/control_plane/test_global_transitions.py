"""Goal: a global cluster ends with one primary, and no acknowledged commit is lost silently.

Method: the pure transitions in seeded interleavings with crashes and lost messages
(tests/support/control_plane/global_model.py), and examples of what those runs do not reach.
"""

import os
from collections import Counter
from dataclasses import replace

import pytest

from boreal.errors import BadUsage, MalformedRequest, NotNow
from boreal.model.cluster_id import ClusterId
from boreal.model.regions import region_number
from boreal.quorum.terms import next_term, term_of, term_start
from boreal.rpc.generated.regions_pb2 import GlobalCluster, Member
from control_plane.cluster.events import EventKind
from control_plane.cluster.membership import Change, Membership, Stage
from control_plane.regions import records, transitions
from tests.support.control_plane.global_model import REGIONS, GlobalModel

SEEDS = range(int(os.environ.get("BOREAL_TEST_SEEDS", "20")))
EAST, WEST, EUROPE = REGIONS


def test_switchovers_lose_no_commit_and_replace_no_volume():
    seen = Counter()
    for seed in SEEDS:
        model = GlobalModel(seed, faults=False)
        model.run(1000)
        model.heal()
        for region in model.regions.values():
            assert (region.wal, region.snapshots) == (model.acknowledged, []), seed
            seen.update(region.events)
    assert seen[EventKind.GLOBAL_SWITCHOVER_COMPLETED] > len(SEEDS)
    assert seen[EventKind.GLOBAL_SWITCHOVER_FAILED]


def test_after_failovers_every_commit_is_in_a_volume_or_a_snapshot():
    seen = Counter()
    for seed in SEEDS:
        model = GlobalModel(seed, faults=True)
        model.run(1000)
        model.heal()
        regions = model.regions.values()
        kept = {commit for each in regions for wal in (each.wal, *each.snapshots) for commit in wal}
        assert kept == set(model.acknowledged), seed
        seen.update(kind for each in regions for kind in each.events)
    assert seen[EventKind.GLOBAL_TAIL_SAVED] > len(SEEDS)
    assert seen[EventKind.GLOBAL_DETACHED]


@pytest.fixture
def model():
    model = GlobalModel(0, faults=False)
    model.heal()
    return model


def drain(model, target):
    """Run a switchover up to the commit of its record."""
    east = model.regions[EAST]
    facts = model.facts(east)
    model.commit(
        east, transitions.begin_switchover(east.membership, target.name, target.volume, facts)
    )
    model.stop_writer(east)
    while east.membership.is_primary:
        for action in (model.advance, model.heartbeat, model.replicate, model.heartbeat):
            action(east)
    return east.membership.record


def test_a_target_whose_volume_was_replaced_takes_over_by_a_failover(model):
    west = model.regions[WEST]
    record = drain(model, west)
    west.volume, west.wal = "reseeded", []
    model.learn(record, west)
    assert (west.membership.change, west.membership.term > record.term) == (Change.FAILOVER, True)
    model.heal()
    assert model.count(EventKind.GLOBAL_SWITCHOVER_FAILED) == 1
    assert model.regions[EAST].snapshots[0] == model.acknowledged[:1]


def test_a_deposed_primary_restored_from_an_old_store_cannot_switch_over_and_follows(model):
    east, west = model.regions[EAST], model.regions[WEST]
    old = east.membership
    drain(model, west)
    model.heal()
    east.membership, east.report, east.result = old, None, None
    with pytest.raises(NotNow, match="fenced by a later term"):
        transitions.check_switchover(old, EUROPE, model.facts(east))
    overridden = transitions.fail_over(old, model.facts(east)).membership
    assert overridden.term > west.membership.term
    east.promised = west.promised  # as after the Adopt of a replicator that follows
    model.heal()
    assert (east.membership.stage, east.snapshots) == (Stage.FOLLOWING, [])


def test_a_global_cluster_created_from_a_restored_cluster_starts_in_that_clusters_term(model):
    facts = replace(model.facts(model.regions[EAST]), allocated=term_start(next_term(0)))
    empty = GlobalCluster(name="g", term=9999, generation=3)
    record = transitions.found(Membership(), empty, facts).membership.record
    assert record.term == next_term(0)
    assert records.version(record) > records.version(empty)


def test_a_detached_secondary_opens_a_new_term_and_forgets_the_primarys_password(model):
    west = model.regions[WEST]
    old = replace(west.membership, fleet="east", master_password="secret", cluster_id="shared")
    new = transitions.detach(old, old.record, model.facts(west), "asked").membership
    assert term_of(new.floor) == next_term(old.term, region_number(WEST))
    assert (new.stage, new.fleet, new.master_password) == (Stage.ALONE, "", "")
    assert new.cluster_id != "shared"
    assert "secret" not in repr(old)


def test_the_last_member_keeps_its_writer_though_its_password_changes(model):
    east = model.regions[EAST]
    old = replace(east.membership, fleet="west", master_password="secret")
    facts = replace(model.facts(east), allocated=old.floor + 1)
    new = transitions.detach(old, GlobalCluster(term=old.term), facts, "asked").membership
    assert (new.floor, new.fleet) == (old.floor, "")


def test_read_replicas_cannot_take_over_and_end_with_the_last_one(model):
    east, west = model.regions[EAST], model.regions[WEST]
    for each in (east, west):
        record = records.without(each.membership.record, EUROPE)
        record.read_replicas = True
        each.membership = replace(each.membership, record=record)
    with pytest.raises(BadUsage, match="read replica"):
        transitions.fail_over(west.membership, model.facts(west))
    ended = transitions.remove_member(east.membership, WEST, model.facts(east)).membership
    assert (ended.stage, ended.floor) == (Stage.ALONE, east.membership.floor)
    model.learn(ended.record, west)
    assert west.membership.stage is Stage.ALONE
    # With the same identity, both would go on with the source's subscriptions.
    assert (ended.cluster_id, west.membership.cluster_id) == ("", "new")


def test_a_refused_read_replica_is_told_the_name_of_its_source():
    record = GlobalCluster(name="replicas-1f", read_replicas=True, primary=EAST, engine="mysql")
    record.members.add(region=EAST, cluster="shop")
    with pytest.raises(BadUsage, match="shop has the engine mysql"):
        records.check_joinable(record, WEST, "postgres", [EAST])


@pytest.mark.parametrize(
    ("stage", "role"),
    [(Stage.PRIMARY, "the source of read replicas"), (Stage.FOLLOWING, "a read replica")],
)
def test_the_promotion_of_a_read_replica_names_no_global_cluster(stage, role):
    record = GlobalCluster(name="replicas-1f", read_replicas=True, primary=EAST)
    facts = transitions.Facts(region=EAST, uid="old", new_uid="new")
    step = transitions.detach(Membership(stage=stage, record=record), record, facts, "detached")
    ((_, message),) = step.events
    assert message.startswith(f"it is no longer {role}")


def test_a_former_primary_gets_a_new_identity_if_its_global_cluster_was_dissolved(model):
    east, west = model.regions[EAST], model.regions[WEST]
    model.failover(west)
    ended = west.membership.record
    for region in REGIONS:
        ended = records.without(ended, region)
    model.learn(ended, east)
    assert (east.membership.cluster_id, east.membership.floor) == ("new", east.allocated)


def test_a_concurrent_failover_and_switchover_to_one_region_end_in_the_same_record(model):
    west = model.regions[WEST]
    handover = drain(model, west)
    model.failover(west)
    assert west.membership.term == handover.term
    model.heal()
    assert model.regions[EAST].membership.record == west.membership.record


@pytest.mark.parametrize("has_followed", [True, False])
def test_a_failover_names_an_lsn_only_if_the_volume_has_followed_the_primary(model, has_followed):
    east, west = model.regions[EAST], model.regions[WEST]
    model.failover(west)
    model.learn(west.membership.record, east)
    if has_followed:
        model.heal()
    step = transitions.fail_over(east.membership, replace(model.facts(east), durable_lsn=256))
    assert step.membership.end_lsn == (256 if has_followed else 0)
    assert ("any commit made in us-west-2" in step.events[-1][1]) != has_followed


def test_a_failover_changes_the_clusters_id_so_that_its_subscriptions_stop(model):
    west = model.regions[WEST]
    before = replace(west.membership, cluster_id="shop@5")
    after = transitions.fail_over(before, model.facts(west)).membership
    assert ClusterId.parse(after.cluster_id) == ClusterId(origin="shop", rewound_at=after.floor)
    assert after.floor > 5


def record_of(*regions):
    members = [Member(region=each, uid=each) for each in regions]
    return GlobalCluster(name="g", uid="u", engine="mysql", primary=regions[0], members=members)


@pytest.mark.parametrize(
    ("record", "engine", "why"),
    [
        (GlobalCluster(name="g"), "mysql", "no primary"),
        (record_of(WEST), "mysql", "one member"),
        (record_of(EAST), "postgres", "engine"),
        (record_of(EAST, EUROPE), "mysql", "not linked"),
        (record_of(EAST, *(f"ap-south-{n}" for n in range(1, 6))), "mysql", "5 secondaries"),
    ],
)
def test_a_secondary_is_refused_with_the_reason(record, engine, why):
    with pytest.raises(BadUsage, match=why):
        records.with_secondary(record, Member(region=WEST), engine, [EAST])


@pytest.mark.parametrize(
    "damage", [{"term": 2**40}, {"primary": WEST}, {"name": "a b"}, {"uid": ""}, {"engine": "x"}]
)
def test_an_invalid_global_cluster_record_is_refused(damage):
    record = record_of(EAST)
    records.check_received(record)
    for name, value in damage.items():
        setattr(record, name, value)
    with pytest.raises(MalformedRequest):
        records.check_received(record)
