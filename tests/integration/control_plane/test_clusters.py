"""Goal: several clusters on the same storage nodes, none of which is in another's way.

Method: the service in this process; the test plays six storage nodes that find and make what they
are told to, and an instance of each cluster.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from boreal.errors import BadUsage
from boreal.rpc.edge import calling, make_server
from boreal.rpc.generated import (
    compute_pb2,
    compute_pb2_grpc,
    control_pb2,
)
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Origin
from tests.support.cli.kit import Agent
from tests.support.control_plane.fleet import Fleet, control_plane
from tests.support.waiting import TIMEOUT_S


@pytest.fixture
async def fleet(tmp_path: Path) -> AsyncIterator[Fleet]:
    async with control_plane(tmp_path) as channel:
        fleet = Fleet(channel)
        reporting = asyncio.create_task(fleet.storage.run())
        await fleet.begin()
        yield fleet
        reporting.cancel()


async def test_a_clone_of_the_present_and_one_of_a_time(fleet: Fleet) -> None:
    first = (await fleet.clusters())["main"].volume_id
    made = await fleet.create("dev")
    assert not fleet.storage.asked[0].parent_rests
    assert (fleet.storage.asked[0].lsn, fleet.storage.asked[0].unix_us) == (0, 0)
    assert fleet.storage.asked[-1].lsn == 100  # which is durable by now
    order = await fleet.order("dev")
    assert (order.kind, order.volume.volume_id) == (control_pb2.Order.WRITE, made.volume_id)
    await fleet.create("twig", "dev", int(time.time() * 1e6))
    found = await fleet.clusters()
    assert [(each.source, each.lsn) for each in found.values()] == [
        ("", 0),
        ("main", 100),
        ("dev", 100),
    ]
    assert found["main"].volume_id == first


async def test_a_clone_and_a_snapshot_list_no_backtrack(fleet: Fleet) -> None:
    await fleet.create("kept", snapshot=True)
    await fleet.create("dev", "kept")
    assert (await fleet.order("dev")).kind == control_pb2.Order.WRITE
    serves = fleet.writer.request(compute_pb2.WRITER)
    serves.cluster = "dev"
    await fleet.stub.ComputeHeartbeat(serves, timeout=TIMEOUT_S)
    for name in ("kept", "dev"):
        request = control_pb2.ListEventsRequest(cluster=name)
        events = (await fleet.stub.ListEvents(request, timeout=TIMEOUT_S)).events
        kinds = [control_pb2.Event.Kind.Name(each.kind) for each in events]
        assert "VOLUME_CREATED" in kinds
        assert not [each for each in kinds if each.startswith("BACKTRACK")]


async def test_a_clone_of_the_present_begins_with_a_new_bundle(fleet: Fleet) -> None:
    """Else its instance would replay all that was written since the last one."""

    class Slow(Agent):
        """Meanwhile an instance of the clone asks for orders: it must not make a volume."""

        async def TakeBundle(  # noqa: N802
            self, request: compute_pb2.TakeBundleRequest, context: Any
        ) -> compute_pb2.TakeBundleResponse:
            with (
                pytest.raises(BadUsage, match="no cluster"),
                calling("control", "ComputeHeartbeat"),
            ):
                await fleet.order("dev")
            return await super().TakeBundle(request, context)

    agent, server = Slow("db-1"), make_server()
    compute_pb2_grpc.add_ComputeServicer_to_server(agent, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    request = fleet.writer.request()
    request.address, request.status.vdl = f"127.0.0.1:{port}", 1 << 20
    await fleet.stub.ComputeHeartbeat(request, timeout=TIMEOUT_S)
    await fleet.create("then", unix_us=int(time.time() * 1e6))
    assert agent.bundles == 0
    await fleet.create("dev")
    assert agent.bundles == 1
    assert (await fleet.order("dev")).kind == control_pb2.Order.WRITE
    await server.stop(None)
    await fleet.create("other")  # it does without


async def test_a_dropped_cluster_leaves_what_others_begin_with(
    fleet: Fleet, tmp_path: Path
) -> None:
    await fleet.create("dev")
    await fleet.create("kept", "dev", snapshot=True)
    volumes = {name: each.volume_id for name, each in (await fleet.clusters()).items()}
    await fleet.drop("dev")
    assert set(await fleet.clusters()) == {"main", "kept"}
    for _ in range(20):  # as long as it would take
        await asyncio.sleep(0.02)
        assert not fleet.storage.deleted
    await fleet.create("dev")  # the name is free
    await fleet.drop("kept")
    async with asyncio.timeout(TIMEOUT_S):
        while len(list((tmp_path / "clusters").iterdir())) > 1:
            await asyncio.sleep(0.02)
    assert set(fleet.storage.deleted) == {volumes["kept"], volumes["dev"]}


async def test_a_volume_that_is_finished_after_its_cluster_was_dropped_is_deleted(
    fleet: Fleet, tmp_path: Path
) -> None:
    made = await fleet.create("dev")
    fleet.storage.late = {made.volume_id}
    await fleet.drop("dev")
    async with asyncio.timeout(TIMEOUT_S):
        while made.volume_id not in fleet.storage.deleted:
            await asyncio.sleep(0.01)
    for _ in range(20):  # as long as it would take
        await asyncio.sleep(0.02)
        assert list((tmp_path / "clusters").iterdir())
    fleet.storage.held, fleet.storage.late = fleet.storage.held | fleet.storage.late, set()
    async with asyncio.timeout(TIMEOUT_S):
        while list((tmp_path / "clusters").iterdir()):
            await asyncio.sleep(0.02)
    assert fleet.storage.deleted.count(made.volume_id) == 2


async def test_an_empty_cluster_has_its_database_made_by_its_first_instance(fleet: Fleet) -> None:
    await fleet.catalog.create(ClusterSpec(name="dev"))
    async with asyncio.timeout(TIMEOUT_S):
        while (order := await fleet.order("dev")).kind != control_pb2.Order.CREATE_VOLUME:
            await asyncio.sleep(0.01)
    found = await fleet.clusters()
    assert order.volume.volume_id not in {"", found["main"].volume_id}
    assert (found["dev"].source, found["dev"].lsn) == ("", 0)


async def test_an_instance_of_another_engine_gets_no_order(fleet: Fleet) -> None:
    await fleet.catalog.create(ClusterSpec(name="shop", engine="mysql"))
    for cluster, engine, remedy in (("shop", "", "mysql"), ("main", "mysql", "postgres")):
        with pytest.raises(BadUsage, match=f"--engine {remedy}"), calling("control", "Heartbeat"):
            await fleet.order(cluster, engine)
    status = await fleet.stub.GetStatus(control_pb2.GetClusterStatusRequest(cluster="shop"))
    assert (status.engine, status.volume.volume_id, len(status.instances)) == ("mysql", "", 0)


async def test_clones_and_snapshots_have_the_engine_of_their_source(fleet: Fleet) -> None:
    await fleet.catalog.create(ClusterSpec(name="shop", engine="mysql"))
    async with asyncio.timeout(TIMEOUT_S):
        while (order := await fleet.order("shop", "mysql")).kind != order.CREATE_VOLUME:
            await asyncio.sleep(0.01)
    fleet.storage.held.add(order.volume.volume_id)
    await fleet.stub.VolumeCreated(
        control_pb2.VolumeCreatedRequest(volume=order.volume, system_identifier=7, cluster="shop")
    )
    await fleet.create("kept", "shop", snapshot=True)
    await fleet.create("restored", "kept")
    await fleet.create("dev")
    with pytest.raises(BadUsage, match="shop has the engine mysql"):
        await fleet.catalog.create(
            ClusterSpec(name="other", origin=Origin(source="shop"), engine="postgres")
        )
    with pytest.raises(BadUsage, match="'oracle' is not an engine"):
        await fleet.catalog.create(ClusterSpec(name="other", engine="oracle"))
    assert {name: each.engine for name, each in (await fleet.clusters()).items()} == {
        **dict.fromkeys(("main", "dev"), "postgres"),
        **dict.fromkeys(("shop", "kept", "restored"), "mysql"),
    }


async def test_what_cannot_be_made_leaves_nothing(fleet: Fleet) -> None:
    fleet.storage.refusal = BadUsage("that is too long ago")
    with pytest.raises(BadUsage, match="no cluster was made: that is too long ago"):
        await fleet.create("dev", unix_us=1)
    for name in ("", "Dev", "a/b", "-a", "x" * 32, "main"):
        with pytest.raises(BadUsage):
            await fleet.create(name)
    with pytest.raises(BadUsage, match="there is no cluster 'dev'"):
        await fleet.create("twig", "dev")
    with pytest.raises(BadUsage, match="first cluster"):
        await fleet.drop("main")
    assert set(await fleet.clusters()) == {"main"}


async def test_a_cluster_in_use_is_not_dropped(fleet: Fleet) -> None:
    async def keep_reporting() -> None:
        while True:
            await fleet.order("dev")
            await asyncio.sleep(0.1)

    await fleet.create("dev")
    await fleet.order("dev")
    reporting = asyncio.create_task(keep_reporting())
    with pytest.raises(BadUsage, match="db-1 may be alive"):
        await fleet.drop("dev")
    reporting.cancel()
    await fleet.drop("dev")  # and it waits until that is certain
    assert list(await fleet.clusters()) == ["main"]


async def test_all_are_there_after_a_restart(tmp_path: Path) -> None:
    async with control_plane(tmp_path) as channel:
        fleet = Fleet(channel)
        reporting = asyncio.create_task(fleet.storage.run())
        await fleet.begin()
        await fleet.create("dev")
        await fleet.create("gone")
        await fleet.drop("gone")
        before = await fleet.clusters()
        reporting.cancel()
    async with control_plane(tmp_path) as channel:
        after = await Fleet(channel).clusters()
        assert {n: (c.volume_id, c.source) for n, c in after.items()} == {
            n: (c.volume_id, c.source) for n, c in before.items()
        }


async def test_a_waiting_storage_node_learns_of_a_branch_at_once(
    fleet: Fleet, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Were it told when its time is over, there would be nothing left to make."""
    # A poll ends at the clock's next full second, which may come before the branch.
    monkeypatch.setattr("control_plane.fleet.heartbeats.until_beat_s", lambda _: 1000.0)
    waiting = asyncio.create_task(fleet.storage.beat(1, wait_ms=1_000_000))
    made = await fleet.create("dev")
    answer = await waiting
    assert [branch.volume_id for branch in answer.branches] == [made.volume_id]
