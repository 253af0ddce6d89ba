"""Goal: a member that was away hears of the branches that it missed, and until it has made them
the others keep their parents, and no longer.

Method: the control plane's real stores, with simulated storage nodes.
"""

import pytest

from boreal.quorum import Lineage
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.control_pb2 import SegmentReport
from control_plane.catalog.store import new_uid
from control_plane.cluster.view import Point, RecoveryTarget
from tests.support.control_plane.storage_fleet import StorageFleet


@pytest.fixture
async def fleet(tmp_path):
    fleet = StorageFleet(tmp_path)
    await fleet.start(6)
    yield fleet
    fleet.catalog.close()


async def clone(fleet, source, name):
    fleet.catalog.add(ClusterSpec(name=name, uid=new_uid()))
    service, parent = fleet.catalog.get(name).service, fleet.catalog.get(source).service
    wanted = RecoveryTarget(lsn=500, unix_us=0)
    volume = service.coordinator.begin_branch_of(parent.state.current, wanted).volume
    lineage = Lineage.of([(1, 100), (2, 500)])
    service.state.set_branch_point(
        Point(lsn=500, bundle_end=400, lineage=lineage, system_identifier=7)
    )
    for node in fleet.storage.values():
        if node.running:
            node.segments[volume] = SegmentReport(volume_id=volume, promised_epoch=2)
    await fleet.run(2)
    assert service.state.current.volume == volume
    return volume


@pytest.mark.parametrize("restarts", [False, True])
async def test_dropped_ancestors_are_kept_until_an_absent_member_has_their_branch(fleet, restarts):
    await fleet.create()
    root = await fleet.create("root")
    await fleet.run(2)
    away = fleet.storage["sn-1"]
    away.running = False
    first = await clone(fleet, "root", "first")
    second = await clone(fleet, "first", "second")
    unrelated = await clone(fleet, "first", "unrelated")
    for name in ("root", "first", "unrelated"):
        fleet.catalog.drop(fleet.catalog.get(name))
    if restarts:
        fleet.restart()
    await fleet.run(3)
    assert "sn-2" in fleet.holders(root) & fleet.holders(first)
    assert not fleet.holders(unrelated)
    assert not fleet.storage["sn-2"].answer.missed_branches

    away.running = True
    await fleet.beat(away)
    missed = [(each.parent_id, each.volume_id) for each in away.answer.missed_branches]
    assert missed == [(root, first), (first, second)]
    assert away.answer.missed_branches[0].point.bundle_end_lsn == 400
    assert root in away.segments

    await fleet.run(3)
    assert not fleet.holders(root) | fleet.holders(first)
