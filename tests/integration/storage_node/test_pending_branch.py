"""Goal: a branch of a busy volume is made, however slow the control plane is, and only from a
copy that has its history.

Method: a node's real heartbeat and branching tasks. Differential seed 18378 of MySQL found the
first two cases.
"""

import asyncio
from contextlib import asynccontextmanager, closing, nullcontext
from dataclasses import replace

import pytest

from boreal.engines.postgres.wal.rmgr import Rmgr
from boreal.errors import LineageNotAdopted, LogGap
from boreal.quorum import Lineage
from boreal.rpc.edge import make_server
from boreal.rpc.generated import control_pb2, fleet_pb2
from storage_node.log.branch_maker import check_holds_history
from storage_node.log.branching import Branching
from storage_node.log.heartbeat import Heartbeat
from storage_node.log.membership import Membership
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes
from tests.integration.storage_node.test_branch import put_bundle
from tests.support.compute_node.agent_kit import add_control
from tests.support.storage_node.page_volume_kit import VOLUME, storage_config
from tests.support.waiting import until_async
from tests.support.wal_builder import WalBuilder, body


@asynccontextmanager
async def running(work):
    task = asyncio.create_task(work.run())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait({task})


async def test_an_answer_arrives_although_there_is_news_during_every_call(tmp_path):
    news, membership, server = asyncio.Event(), Membership(), make_server()

    class Control:
        async def StorageHeartbeat(self, _request, _context):  # noqa: N802 - gRPC names the method
            news.set()
            await asyncio.sleep(0.05)  # its latency
            return control_pb2.StorageHeartbeatResponse(branches=[{"volume_id": "new"}])

    add_control(Control(), server)
    port = server.add_insecure_port("127.0.0.1:0")
    config = replace(storage_config(tmp_path), control=f"127.0.0.1:{port}")
    reports = lambda: True, tuple, fleet_pb2.ScrubReport
    await server.start()
    try:
        async with running(Heartbeat(config, "id", Volumes(config), membership, *reports, news)):
            await until_async(lambda: membership.branches)
    finally:
        await server.stop(None)
    assert [branch.volume_id for branch in membership.branches] == ["new"]


async def test_the_bundle_of_a_branch_point_stays_until_the_branch_is_done(tmp_path):
    config, membership, wal = storage_config(tmp_path), Membership(), WalBuilder()
    first, *later, last = (wal.add(Rmgr.XLOG, 0x20, body(bytes(8)))[1] for _ in range(6))
    branch = control_pb2.Branch(volume_id="new", parent_id=VOLUME, wanted={"lsn": first})
    with closing(Volumes(config)) as volumes:
        parent = volumes.create(VOLUME, 1, VolumeMetadata(system_identifier=4711, start=wal.start))
        parent.stage(1, wal.start, bytes(wal.data), last)
        parent.flush()
        parent.bundles.history_bytes = 0
        volumes.retain_for_backups({})
        volumes.retain_for_backtracks({})
        put_bundle(parent, first)
        branching = Branching(config, volumes, membership, lambda: None, lambda: None)
        membership.learn(config.name, control_pb2.StorageHeartbeatResponse(branches=[branch]))
        async with running(branching):
            await until_async(lambda: branching.branch_points)
            for end in later:
                put_bundle(parent, end)
            assert parent.bundles.oldest.end == first
            membership.learn(config.name, control_pb2.StorageHeartbeatResponse(remembers=True))
            await until_async(lambda: not branching.branch_points)
        put_bundle(parent, last)
        assert parent.bundles.oldest.end == later[-2]


@pytest.mark.parametrize(
    ("beyond", "parents_epoch", "error"), [(0, 1, None), (8, 1, LogGap), (0, 2, LineageNotAdopted)]
)
def test_a_branch_needs_its_own_history_in_the_parents_copy(tmp_path, beyond, parents_epoch, error):
    wal = WalBuilder()
    end = wal.add(Rmgr.XLOG, 0x20, body(bytes(8)))[1]
    with closing(Volumes(storage_config(tmp_path))) as volumes:
        parent = volumes.create(VOLUME, 1, VolumeMetadata(system_identifier=4711, start=wal.start))
        parent.stage(1, wal.start, bytes(wal.data), end)
        parent.flush()
        with pytest.raises(error) if error else nullcontext():
            check_holds_history(parent, Lineage.of([(parents_epoch, wal.start), (3, end + beyond)]))
