"""Goal: a node that was away makes the branches that it missed from its own copy of the parent,
even if the only other disk with their pages is lost. A node that may have had a copy does not.

Method: real nodes with `toy_engine`, under a control plane whose answers the test sets; then a
node's parts in the test's process.
"""

import asyncio
import shutil
from contextlib import AsyncExitStack, closing
from dataclasses import replace

import pytest

from boreal.quorum import Lineage
from boreal.rpc.edge import lineage_to_wire
from boreal.rpc.generated import control_pb2
from boreal.rpc.generated.fleet_pb2 import GroupMember
from boreal.types import WAL_SEGMENT_BYTES
from storage_node.log.membership import Membership
from storage_node.log.missed_branches import MissedBranches
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes
from tests.integration.storage_node.test_branch import put_bundle
from tests.integration.storage_node.test_protection_groups import RUNNING, START, Fleet, counts
from tests.support.storage_node import toy_engine
from tests.support.storage_node.node_process import VOLUME, NodeProcess, log_client
from tests.support.storage_node.page_volume_kit import storage_config
from tests.support.waiting import until_async

AWAY, PRESENT = ("sn-1", "sn-2"), ("sn-3", "sn-4")
LOG_ONLY = ("sn-2", "sn-4")


def branch_of(parent, volume, bundle_end, entries):
    point = {"bundle_end_lsn": bundle_end, "lineage": lineage_to_wire(Lineage.of(entries))}
    return control_pb2.Branch(volume_id=volume, parent_id=parent, point=point)


@pytest.fixture
async def fleet(tmp_path, control):
    fake, address = control
    nodes = {name: NodeProcess(name, tmp_path, address) for name in RUNNING}
    async with AsyncExitStack() as stack:
        for name, node in nodes.items():
            node.module = toy_engine.__name__
            node.options = ("--log-only",) if name in LOG_ONLY else ()
            stack.callback(node.stop)
        await start(nodes.values())
        await until_async(lambda: fake.reports.keys() == nodes.keys())
        yield Fleet(fake, nodes)


async def start(nodes):
    await asyncio.gather(*(asyncio.to_thread(node.start) for node in nodes))


async def make_and_write(fleet, branch, epoch):
    """The nodes that are present make the branch, and take some WAL for it."""
    fleet.control.branches = [branch]
    at = fleet.wal.end
    fleet.write(epoch + 10)
    for name in PRESENT:
        await fleet.until_reported(name, [branch.volume_id], counts)
        async with log_client(fleet.nodes[name].address) as log:
            data = bytes(fleet.wal.data[at - START :])
            await replace(log, volume=branch.volume_id).append(epoch, at, data, fleet.wal.end)
    fleet.control.branches = []


async def test_a_branch_of_a_missed_branch_outlasts_the_only_disk_that_had_its_pages(fleet):
    control, nodes = fleet.control, fleet.nodes
    for name in RUNNING:
        await fleet.load(name)
        await fleet.put_bundle(name, b"before")
    for name in AWAY:
        nodes[name].stop()
    fleet.write(2)
    for name in PRESENT:
        await fleet.append(name)
        await fleet.put_bundle(name, b"meanwhile")
    bundle_end, entries = fleet.wal.end, [(1, WAL_SEGMENT_BYTES), (2, fleet.wal.end)]
    first = branch_of(VOLUME, "first", bundle_end, entries)
    await make_and_write(fleet, first, epoch=2)
    second = branch_of("first", "second", bundle_end, [*entries, (3, fleet.wal.end)])
    await make_and_write(fleet, second, epoch=3)

    nodes["sn-3"].stop()
    shutil.rmtree(nodes["sn-3"].data_dir)
    # Both ancestors are abandoned, and kept only for the nodes that were away.
    control.volumes, control.missed_branches = ["second"], [first, second]
    fleet.set_group(["second"], GroupMember(name="sn-6"))
    await start(nodes[name] for name in (*AWAY, "sn-3"))

    for name in RUNNING:
        await fleet.until_reported(name, ["second"], counts)
    for name in ("sn-1", "sn-3"):
        await fleet.until_has_pages(name, "second", epoch=3)


@pytest.fixture
def node(tmp_path):
    """A log-only node with a parent whose only bundle is older than a missed branch's."""
    config, membership = replace(storage_config(tmp_path), keeps_pages=False), Membership()
    branch = branch_of(VOLUME, "new", START + 16, [(1, START), (2, START + 24)])
    answer = control_pb2.StorageHeartbeatResponse(
        members=[{"name": config.name}], missed_branches=[branch]
    )
    with closing(Volumes(config)) as volumes:
        parent = volumes.create(VOLUME, 1, VolumeMetadata(system_identifier=42, start=START))
        parent.fill(Lineage.of([(1, START)]), START, bytes(64), START + 64)
        parent.bundles.history_bytes = 0
        put_bundle(parent, START + 8)
        membership.learn(config.name, answer)
        yield config, volumes, membership, answer


async def make_missed(config, volumes, membership, answer):
    missed = MissedBranches(config, volumes, membership, lambda: None)
    assert missed.is_expected("new")
    task = asyncio.create_task(missed.run())
    try:
        await until_async(lambda: membership.learn(config.name, answer) or volumes.get("new"))
    finally:
        task.cancel()
        await asyncio.wait({task})


async def test_a_parent_keeps_its_old_bundle_for_a_missed_branch(node):
    _, volumes, membership, _ = node
    volumes.retain_for_branches(membership.missed_branches.values())
    volumes.retain_for_backups({})
    volumes.retain_for_backtracks({})
    parent = volumes.find(VOLUME)
    for end in range(START + 32, START + 64, 8):
        put_bundle(parent, end)
    await make_missed(*node)
    assert volumes.find("new").bundles.oldest.end == START + 8

    volumes.retain_for_branches(membership.missed_branches.values())
    parent.bundles.expire()
    assert parent.bundles.oldest.end == START + 40


async def test_a_branch_that_the_node_has_had_is_left_to_a_rebuild(node):
    config, volumes, membership, _ = node
    await make_missed(*node)
    volumes.close()
    shutil.rmtree(config.volume("new").root)
    with closing(Volumes(config)) as restarted:
        assert not MissedBranches(config, restarted, membership, lambda: None).is_expected("new")
