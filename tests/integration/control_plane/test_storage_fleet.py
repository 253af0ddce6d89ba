"""Goal: the control plane places families, replaces nodes, and never has a needed copy deleted.

Method: its real stores and services, with simulated nodes and a manual clock. A restart starts
from the bytes that would have gone to etcd.
"""

from __future__ import annotations

import asyncio
import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest

from boreal.errors import BadUsage, NotNow
from boreal.rpc.generated import compute_pb2, control_pb2, fleet_pb2
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Origin
from boreal.rpc.generated.control_pb2 import SegmentReport
from boreal.rpc.generated.fleet_pb2 import NodeSummary
from control_plane import cluster_service
from control_plane.cluster import schema
from control_plane.fleet import heartbeats, metrics
from control_plane.fleet.driver import COPIES_AT_ONCE
from control_plane.fleet.model import Step
from control_plane.replication.tasks import TaskList
from tests.support.control_plane.storage_fleet import REPLACE_AFTER_S, SimulatedNode, StorageFleet

FIRST_SIX = {f"sn-{n}" for n in range(1, 7)}
REPLACED = FIRST_SIX - {"sn-1"} | {"sn-7"}
OVERDUE_S = int(REPLACE_AFTER_S) + 5


@pytest.fixture
async def empty(tmp_path):
    fleet = StorageFleet(tmp_path)
    yield fleet
    fleet.catalog.close()


@pytest.fixture
async def fleet(empty):
    """The first cluster is on six nodes; sn-7 is a spare in the zone of sn-1 and sn-2."""
    await empty.start(6)
    empty.volume = await empty.create()
    empty.add("sn-7", "a")
    await empty.run(4)
    return empty


async def until_step(fleet, step):
    for _ in range(10):
        if fleet.group().step is step:
            return
        await fleet.run()
    pytest.fail(f"{fleet.group()} waits for {fleet.driver.waiting}")


# --- placement -----------------------------------------------------------------------------------


async def test_each_cluster_sees_only_its_group_and_a_clone_shares_it(empty):
    await empty.start(12)
    volumes = await empty.create(), await empty.create("other")
    await empty.run(2)
    others = empty.storage.keys() - empty.holders(volumes[0])
    assert len(others) == 6
    assert empty.holders(volumes[1]) == others
    assert {each.name for each in (await empty.instance("other")).members} == others
    source = empty.catalog.get("other")
    assert {each.node.name for each in source.service.status().storage} == others
    clone = empty.catalog.add(ClusterSpec(name="clone", uid="c"))
    clone.service.begin_branch_of(source.service, Origin())
    await empty.run()
    assert empty.group("clone") is empty.group("other")
    assert {name for name, node in empty.storage.items() if node.answer.branches} == others
    (group,) = empty.storage[min(others)].groups
    assert dict(group.parents) == {group.volume_ids[1]: volumes[1]}
    tasks = TaskList(empty.catalog)
    tasks.refresh()
    answer = tasks.answer("r", "", control_pb2.ReplicatorHeartbeatResponse(), primary=True)
    assert {each.name for each in answer.cluster_members["c"].nodes} == others


async def test_a_creation_that_a_dead_node_cut_short_goes_to_other_nodes(empty):
    await empty.start(7)
    first = await empty.instance()
    empty.storage["sn-1"].running = False
    await empty.run(3)
    second = await empty.instance(incarnation="2")
    assert second.order.volume.volume_id not in {"", first.order.volume.volume_id}
    assert {each.name: each.since_epoch for each in second.members} == dict.fromkeys(REPLACED, 1)
    await empty.run()
    assert len(empty.nodes.registry.groups) == 1


async def test_an_unchanged_heartbeat_reads_no_cluster(empty, monkeypatch):
    await empty.start(7)
    await empty.create()
    await empty.run(3)
    monkeypatch.setattr(empty.catalog, "_entries", None)
    await empty.beat(empty.storage["sn-1"])
    assert empty.storage["sn-1"].answer.volume_ids


async def test_the_stores_of_format_10_become_one_group(tmp_path):
    for number, directory in enumerate((tmp_path, tmp_path / "clusters" / "other")):
        directory.mkdir(parents=True, exist_ok=True)
        with closing(sqlite3.connect(directory / "control.db")) as db:
            db.executescript(
                f"""BEGIN; {schema.FIRST} {"".join(schema._STEPS[:7])} PRAGMA user_version = 10;
                INSERT INTO volume (id, status, instance, incarnation)
                VALUES ('vol-{number}', 'ready', 'db-1', 'x');
                INSERT INTO reign VALUES (0, 'vol-{number}'); COMMIT;"""
            )
            rows = [(f"sn-{n + 1}", "abc"[n // 2]) for n in range(6)]
            db.executemany("INSERT INTO storage_node VALUES (?, ?, 'h:1', 'h:2', 'h:3', '')", rows)
            db.commit()
    fleet = StorageFleet(tmp_path)
    with closing(fleet.catalog):
        assert fleet.group().members == dict.fromkeys(FIRST_SIX, 0)
        await fleet.start(7)
        assert fleet.group().epoch == 0, "an id at a new address is no new node"
        await fleet.drain("sn-1")
        await fleet.run(12)
        assert fleet.holders("vol-0") == fleet.holders("vol-1") == REPLACED


# --- membership changes --------------------------------------------------------------------------


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_drain_takes_each_step_once_and_deletes_last(fleet, restarts):
    await fleet.drain("sn-1")
    steps = []
    for _ in range(20):
        await fleet.run()
        group = fleet.group()
        if group.step not in steps[-1:]:
            steps.append(group.step)
            if restarts:
                fleet.restart()
                assert fleet.group() == group
        assert group.step is None or "sn-1" in fleet.holders(fleet.volume)
    assert steps == [Step.COPYING, Step.ANNOUNCED, Step.JOINING, None]
    assert fleet.holders(fleet.volume) == REPLACED
    assert (fleet.group().members["sn-7"], fleet.group().enforced_epoch) == (1, 1)
    assert fleet.summary("sn-1").state == NodeSummary.REMOVED
    assert fleet.events() == [
        "sn-7 is replacing sn-1: it is being drained",
        "sn-7 has replaced sn-1",
    ]


async def test_new_members_end_the_long_polls_and_are_enforced_once_known(fleet, monkeypatch):
    monkeypatch.setattr(cluster_service, "_LONGEST_POLL_S", 1000.0)
    monkeypatch.setattr(heartbeats, "until_beat_s", lambda _: 1000.0)
    await fleet.drain("sn-1")
    await fleet.run(2)
    known = (await fleet.instance()).order
    request = fleet.storage["sn-2"].request()
    request.wait_ms = 10**6
    polls = [
        asyncio.create_task(fleet.instance(known=known, wait_ms=10**6)),
        asyncio.create_task(fleet.heartbeats.take(request)),
    ]
    await asyncio.sleep(0)
    assert not any(poll.done() for poll in polls)
    await until_step(fleet, Step.ANNOUNCED)
    instance, node = await asyncio.wait_for(asyncio.gather(*polls), 30)
    assert {each.name for each in instance.members} == REPLACED
    assert {each.name for each in node.groups[0].members if each.replacing} == {"sn-7"}
    await fleet.run()
    assert "db-1 of main must hear" in fleet.service.listing().changes[0].waiting_for
    await fleet.instance(membership_epoch=1)
    await fleet.run()
    assert fleet.group().step is Step.JOINING


async def test_a_cancelled_drain_leaves_nothing_on_the_learner(fleet):
    fleet.storage["sn-7"].copies = False
    await fleet.drain("sn-1")
    await fleet.run(3)
    assert "sn-7" in fleet.holders(fleet.volume)
    await fleet.drain("sn-1", cancel=True)
    await fleet.run(2)
    assert fleet.holders(fleet.volume) == FIRST_SIX
    assert (fleet.group().epoch, fleet.summary("sn-1").state) == (0, NodeSummary.ACTIVE)


@pytest.mark.parametrize(
    ("name", "options", "why"),
    [
        ("sn-9", {}, "there is no storage node 'sn-9'"),
        ("sn-3", {}, "boreal storage add --zone b"),
        ("sn-3", {"target": "sn-7"}, "sn-7 is in zone a"),
        ("sn-1", {"target": "sn-2"}, "sn-2 has a copy already"),
        ("sn-1", {"target": "sn-1"}, "its own copies"),
        ("sn-1", {"target": "sn-9"}, "there is no storage node 'sn-9'"),
        ("sn-1", {"gone": True}, "still reports"),
        ("sn-1", {"cancel": True, "gone": True}, "only the node's name"),
    ],
)
async def test_a_drain_that_cannot_work_is_refused(fleet, name, options, why):
    before = fleet.nodes.registry.nodes
    with pytest.raises(BadUsage, match=why):
        await fleet.drain(name, **options)
    assert fleet.nodes.registry.nodes == before


async def test_three_members_are_enough_only_if_the_node_is_gone(fleet):
    for name in ("sn-1", "sn-3", "sn-5"):
        fleet.storage[name].running = False
    await fleet.run(3)
    await fleet.drain("sn-1")
    await fleet.run(5)
    assert "--gone" in fleet.service.listing().changes[0].waiting_for
    await fleet.drain("sn-1", gone=True)
    await until_step(fleet, Step.ANNOUNCED)
    assert not fleet.group().joiner.replacing


async def test_a_node_copies_a_bounded_number_of_groups_at_once(fleet):
    fleet.storage["sn-7"].running = False
    await fleet.run(3)
    volumes = [fleet.volume, *[await fleet.create(f"c{n}") for n in range(COPIES_AT_ONCE + 1)]]
    fleet.storage["sn-7"].running, fleet.storage["sn-7"].copies = True, False
    await fleet.run(2)
    await fleet.drain("sn-1")
    await fleet.run(4)
    assert len(fleet.service.listing().changes) == COPIES_AT_ONCE
    samples = {
        (s.name, *s.labels.values()): s.value
        for m in metrics.collect(fleet.service)
        for s in m.samples
    }
    assert samples["boreal_fleet_membership_changes", "copying"] == COPIES_AT_ONCE
    assert samples["boreal_fleet_node_draining", "sn-1", "a"] == 1
    assert samples["boreal_fleet_fewest_members_alive",] == 6
    fleet.storage["sn-7"].copies = True
    await fleet.run(15)
    assert all(fleet.holders(volume) == REPLACED for volume in volumes)


async def test_an_old_copy_of_the_state_has_no_needed_copy_deleted(fleet):
    old = fleet.shared[fleet.directory / "control.db"]
    await fleet.drain("sn-1")
    await fleet.run(10)
    del fleet.storage["sn-1"]
    fleet.restart(old)
    await fleet.run(OVERDUE_S + 10)
    assert "sn-7" in fleet.holders(fleet.volume)
    assert fleet.storage["sn-7"].segments[fleet.volume].promised_epoch
    assert "an old copy" in fleet.summary("sn-1").blocked


# --- automatic replacement -----------------------------------------------------------------------


async def test_a_silent_node_is_replaced_and_returns_as_an_empty_spare(fleet):
    await fleet.create("dropped")
    await fleet.run(2)
    fleet.storage["sn-1"].running = False
    fleet.storage["sn-1"].segments |= fleet.storage["sn-3"].segments
    await fleet.beat(fleet.storage["sn-1"])
    fleet.catalog.drop(fleet.catalog.get("dropped"))
    await fleet.run(int(REPLACE_AFTER_S))
    assert fleet.group().step is None
    assert list((fleet.directory / "clusters").iterdir()), "sn-1 may still have its volume"
    await fleet.run(12)
    assert set(fleet.group().members) == REPLACED
    assert fleet.summary("sn-1").state == NodeSummary.REMOVED
    assert not list((fleet.directory / "clusters").iterdir())
    fleet.storage["sn-1"].running = True
    await fleet.run(3)
    assert not fleet.storage["sn-1"].segments
    assert fleet.summary("sn-1").state == NodeSummary.ACTIVE


async def test_a_node_that_returns_first_stays(fleet):
    fleet.storage["sn-1"].running = fleet.storage["sn-7"].copies = False
    await fleet.run(OVERDUE_S)
    fleet.restart()
    await fleet.run(5)
    assert fleet.group().step is Step.COPYING
    fleet.storage["sn-1"].running = True
    await fleet.run(2)
    assert (fleet.group().step, fleet.holders(fleet.volume)) == (None, FIRST_SIX)


async def test_silence_counts_anew_after_a_restart_and_after_an_outage(fleet):
    fleet.storage["sn-1"].running = False
    await fleet.run(15)
    fleet.restart()
    await fleet.run(15)
    assert fleet.group().step is None
    fleet.storage["sn-2"].running = fleet.storage["sn-7"].running = False
    await fleet.run(OVERDUE_S)
    assert fleet.summary("sn-1").blocked == "all of zone a is silent"
    fleet.storage["sn-7"].running = True
    await fleet.run(15)
    assert not fleet.events()


# --- identity ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("changes", "why"), [({"id": "new"}, "cannot have that name"), ({}, "a copy")]
)
async def test_a_second_process_of_a_live_name_is_refused(fleet, changes, why):
    second = replace(fleet.storage["sn-6"], host="elsewhere", incarnation="2", **changes)
    before = fleet.nodes.registry.nodes
    with pytest.raises(NotNow):
        await fleet.beat(second)
    await fleet.run(2)
    with pytest.raises(BadUsage, match=why):
        await fleet.beat(second)
    assert fleet.nodes.registry.nodes == before


async def test_a_successor_of_the_same_name_joins_under_a_new_epoch(fleet):
    former = fleet.storage.pop("sn-6")
    fleet.storage["sn-4"].running = fleet.storage["sn-3"].running = False
    await fleet.run(3)
    new = SimulatedNode(name="sn-6", zone="c", host="elsewhere")
    with pytest.raises(BadUsage, match="in zone c"):
        await fleet.beat(replace(new, zone="a"))
    with pytest.raises(NotNow, match="4 other members"):
        await fleet.beat(new)
    fleet.storage["sn-4"].running, fleet.storage["sn-6"] = True, new
    await fleet.run()
    assert [(m.name, m.since_epoch) for m in new.groups[0].members if m.replacing] == [("sn-6", 1)]
    await until_step(fleet, None)
    with pytest.raises(BadUsage, match="out of date"):
        await fleet.beat(former)


async def test_a_directory_is_out_of_date_only_once_its_successor_holds_a_copy(fleet):
    mounted = fleet.storage["sn-1"]
    lost = SegmentReport(volume_id=fleet.volume, failure="lost", copy=fleet_pb2.CopyProgress())
    await fleet.beat(SimulatedNode(name="sn-1", zone="a", segments={fleet.volume: lost}))
    await fleet.beat(mounted)
    joining = SegmentReport(volume_id=fleet.volume, scl=1 << 24, copy=fleet_pb2.CopyProgress())
    await fleet.beat(SimulatedNode(name="sn-1", zone="a", segments={fleet.volume: joining}))
    with pytest.raises(BadUsage, match="out of date"):
        await fleet.beat(mounted)


async def test_a_lost_disk_keeps_the_epoch_and_a_removed_name_can_be_used_again(fleet):
    fleet.add("sn-1", "a")
    await fleet.run(2)
    assert (fleet.group().epoch, fleet.holders(fleet.volume)) == (0, FIRST_SIX)
    await fleet.drain("sn-1")
    await fleet.run(12)
    assert fleet.summary("sn-1").state == NodeSummary.REMOVED
    fleet.add("sn-1", "a")
    await fleet.run()
    assert fleet.summary("sn-1").state == NodeSummary.ACTIVE


# --- scrubbing and events ------------------------------------------------------------------------


async def test_scrub_requests_and_damage_survive_a_restart_and_count_once(fleet):
    answer = await fleet.service.Scrub(fleet_pb2.ScrubRequest(nodes=["sn-2"]), None)
    fleet.restart()
    await fleet.run()
    asked = {n: node.answer.scrub_request for n, node in fleet.storage.items()}
    assert {name for name, request in asked.items() if request == answer.request} == {"sn-2"}
    damage = {"number": 1, "volume_id": fleet.volume, "kind": "wal", "what": "0/1", "unix_ms": 5}
    for outcome in ({}, {"why_not": "no peer"}, {"why_not": "still none"}, {"repaired": True}):
        fleet.storage["sn-2"].scrub = fleet_pb2.ScrubReport(damages=[damage | outcome])
        await fleet.run(2)
        fleet.restart()
    assert fleet.events() == [
        f"damaged wal of {fleet.volume} on sn-2 (0/1) cannot be repaired: no peer",
        f"damaged wal of {fleet.volume} on sn-2 (0/1) was repaired",
    ]


async def test_an_eviction_is_one_event(fleet):
    links = [compute_pb2.LinkStatus(node="sn-3", evicted=True)]
    await fleet.instance(incarnation="2")
    for _ in range(2):
        await fleet.instance(incarnation="2", links=links)
        await fleet.instance(incarnation="2", links=links)
        fleet.restart()
    assert [message[:22] for message in fleet.events()] == ["sn-3 is too far behind"]
