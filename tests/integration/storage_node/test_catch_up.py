"""Catch-up: which peer a lagging segment asks, and for what; then the same with real nodes."""

from __future__ import annotations

import asyncio
import hashlib
import os
import signal
from collections.abc import AsyncIterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
import pytest_asyncio

from boreal.errors import NoBundle, StaleEpoch
from boreal.quorum import Lineage, SegmentState
from boreal.rpc.edge import lineage_to_wire, open_channel
from boreal.rpc.generated import control_pb2, storage_pb2, storage_pb2_grpc
from boreal.types import WAL_SEGMENT_BYTES, Epoch, Lsn, NodeName, VolumeId
from storage_node.log import peers as peers_module
from storage_node.log.branching import Branching
from storage_node.log.bundle_catch_up import missed_bundles
from storage_node.log.bundles import BundleStore
from storage_node.log.catch_up import MAX_PULL_BYTES, Pull, Stranded, TakeLineage, decide
from storage_node.log.membership import Membership
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes
from tests.integration.storage_node.test_branch import put_bundle
from tests.integration.storage_node.test_pending_branch import running
from tests.support.storage_node.node_process import LogClient, NodeProcess, fake_control, log_client
from tests.support.storage_node.page_volume_kit import storage_config
from tests.support.waiting import TIMEOUT_S, until_async

START = Lsn(WAL_SEGMENT_BYTES)
ONE = Lineage.of([(1, START)])
TWO = Lineage.of([(1, START), (2, START + 50)])
THREE = Lineage.of([(1, START), (2, START + 50), (3, START + 80)])
A, B = NodeName("sn-1"), NodeName("sn-2")


def own(lineage: Lineage, scl: int, promised: int | None = None) -> SegmentState:
    return SegmentState(
        promised=Epoch(promised or lineage.last.epoch),
        lineage=lineage,
        start=START,
        scl=Lsn(START + scl),
        vdl=START,
    )


def peer(
    lineage: Lineage, scl: int, promised: int | None = None, *, start: int = 0
) -> SegmentState:
    state = own(lineage, scl, promised)
    return SegmentState(
        promised=state.promised,
        lineage=lineage,
        start=Lsn(START + start),
        scl=state.scl,
        vdl=START,
    )


def pull(name: NodeName, start: int, end: int) -> Pull:
    return Pull(peer=name, start=Lsn(START + start), end=Lsn(START + end))


def test_the_peer_that_has_most_of_the_same_lineage() -> None:
    peers = {A: peer(TWO, 70), B: peer(TWO, 90)}
    assert decide(own(TWO, 60), peers) == pull(B, 60, 90)
    assert decide(own(TWO, 60), peers, avoid={B}) == pull(A, 60, 70)
    assert decide(own(TWO, 80), peers, avoid={B}) == pull(B, 80, 90)
    assert decide(own(TWO, 90), peers) is None
    assert decide(own(TWO, 0), {}) is None


def test_a_pull_is_bounded() -> None:
    assert decide(own(ONE, 0), {A: peer(ONE, MAX_PULL_BYTES + 5)}) == pull(A, 0, MAX_PULL_BYTES)


def test_only_from_those_whose_log_reaches_down_far_enough() -> None:
    peers = {A: peer(TWO, 70, start=60), B: peer(TWO, 90, start=61)}
    assert decide(own(TWO, 60), peers) == pull(A, 60, 70)
    assert decide(own(TWO, 61), peers) == pull(B, 61, 90)
    assert decide(own(TWO, 60), peers, avoid={A}) == pull(A, 60, 70)
    assert decide(own(TWO, 59), peers) == Stranded(start=Lsn(START + 60))
    assert decide(own(TWO, 59), {A: peer(ONE, 90), B: peer(TWO, 59)}) is None


def test_never_from_or_into_a_fenced_segment() -> None:
    assert decide(own(TWO, 60), {A: peer(TWO, 90, promised=3)}) is None
    assert decide(own(TWO, 60, promised=3), {A: peer(TWO, 90)}) is None


def test_a_joining_segment_pulls_from_a_fenced_peer_too() -> None:
    assert decide(own(TWO, 60), {A: peer(TWO, 90, promised=3)}, joining=True) == pull(A, 60, 90)


def test_never_from_another_lineage() -> None:
    other = Lineage.of([(1, START), (2, START + 40)])
    assert decide(own(TWO, 60), {A: peer(other, 90), B: peer(ONE, 90)}) is None


def test_the_newest_lineage_is_taken_first() -> None:
    peers = {A: peer(TWO, 90), B: peer(THREE, 81)}
    assert decide(own(ONE, 60), peers) == TakeLineage(peer=B, lineage=THREE)
    assert decide(own(TWO, 60), peers) == TakeLineage(peer=B, lineage=THREE)


def test_a_promise_is_kept_against_older_lineages() -> None:
    assert decide(own(ONE, 60, promised=3), {A: peer(TWO, 90)}) is None
    assert decide(own(ONE, 60, promised=3), {A: peer(THREE, 90)}) == TakeLineage(
        peer=A, lineage=THREE
    )


@pytest.mark.parametrize(
    ("kept", "peers", "missed"),
    [
        ([1, 2], [[1, 5, 6]], {5, 6}),
        ([1, 6], [[1, 5, 6]], {5}),
        ([5, 6], [[1, 5, 6]], set()),  # its pages may be gone
        ([1, 5, 6], [[1, 2, 3], []], set()),  # of a peer that is behind
        ([], [[5], [6]], {5, 6}),
    ],
)
def test_which_bundles_were_missed(kept, peers, missed):
    def inventory(ends):
        return storage_pb2.BundleInventory(bundles=[{"end_lsn": end} for end in ends])

    found = missed_bundles(inventory(kept), [inventory(each) for each in peers])
    assert {end for end, _ in found} == missed


def test_a_missed_bundle_neither_lowers_the_history_nor_deletes_the_writers_upload(tmp_path):
    store, digest = BundleStore.create(tmp_path), hashlib.sha256(b"").digest()
    store.put_manifest(storage_pb2.BundleManifest(end_lsn=5))
    store.receive(digest).finish()
    store.put_missed(storage_pb2.BundleManifest(end_lsn=6))
    with pytest.raises(NoBundle):
        store.put_missed(storage_pb2.BundleManifest(end_lsn=4))
    assert ([x.end_lsn for x in store.inventory.bundles], store.missing([digest])) == ([6, 5], [])


@pytest_asyncio.fixture
async def nodes(tmp_path: Path) -> AsyncIterator[list[NodeProcess]]:
    async with fake_control() as (_, address):
        nodes = [NodeProcess(f"sn-{n}", tmp_path, address) for n in (1, 2)]
        try:
            await asyncio.gather(*(asyncio.to_thread(node.start) for node in nodes))
            yield nodes
        finally:
            for node in nodes:
                node.stop()


async def test_a_node_that_was_away_fetches_log_and_history(nodes: list[NodeProcess]) -> None:
    ahead, behind = nodes
    end = Lsn(START + WAL_SEGMENT_BYTES + 700_000)
    async with log_client(ahead.address) as one, log_client(behind.address) as two:
        for client in (one, two):
            await client.create(1, START)
            await client.append(1, START, bytes(1000))
        await asyncio.to_thread(behind.stop)
        at = Lsn(START + 1000)
        while at < end:
            at = await one.append(1, at, bytes(min(1 << 20, end - at)), vdl=at)
        await asyncio.to_thread(behind.start)

        async def level() -> bool:
            return (await two.position(9)).scl == (await one.position(9)).scl

        await until_async(level)
        assert await two.log(1, START, 0) == bytes(end - START)

        # An epoch this node hears of from nobody but its peer, which cuts what both hold.
        truncate = Lsn(START + 500_000)
        third = Lineage.of([(1, START), (3, truncate)])
        await one.fence(3)
        await one.adopt(3, third)
        await one.append(3, truncate, b"\0" * 77)
        await until_async(level)
        position = await two.position(3)
        assert (position.promised_epoch, position.scl) == (3, truncate + 77)
        with pytest.raises(StaleEpoch):
            await two.append(1, position.scl, b"x")


async def send_bundle(stub, ref, end):
    """Store a bundle with one file, and slots, as a writer does. Return the file's hash."""
    data = b"as of %d" % end
    digest = hashlib.sha256(data).digest()
    manifest = {"redo_lsn": end, "end_lsn": end, "epoch": 1, "files": [{"sha256": digest}]}
    await stub.PutContent([storage_pb2.PutContentRequest(volume=ref, sha256=digest, data=data)])
    await stub.PutManifest(storage_pb2.PutManifestRequest(volume=ref, manifest=manifest))
    await stub.PutSlots(
        storage_pb2.PutSlotsRequest(volume=ref, slots={"epoch": 1, "revision": end})
    )
    return digest


async def test_missed_bundles_are_fetched_after_an_absence_and_for_a_branch(nodes, tmp_path):
    ahead, behind = nodes
    async with (
        log_client(ahead.address) as one,
        log_client(behind.address) as two,
        open_channel(ahead.address) as to_ahead,
        open_channel(behind.address) as to_behind,
    ):
        source, copy = map(storage_pb2_grpc.BundlesStub, (to_ahead, to_behind))
        ref = one.ref(1)
        for client in (one, two):
            await client.create(1, START)
        for stub in (source, copy):
            await send_bundle(stub, ref, START)
        await asyncio.to_thread(behind.stop)
        digests = [await send_bundle(source, ref, START + n) for n in (8, 16, 24)]
        await asyncio.to_thread(behind.start)

        async def is_level() -> bool:
            request = storage_pb2.GetPositionsRequest(volume_ids=[one.volume])
            found = [await x.stub.GetPositions(request, wait_for_ready=True) for x in (one, two)]
            first, second = (each.positions[one.volume] for each in found)
            return first.bundles == second.bundles and not second.failure

        await until_async(is_level)
        request = storage_pb2.FindMissingRequest(volume=ref, sha256=digests)
        assert not (await copy.FindMissing(request, wait_for_ready=True)).sha256
        assert (await copy.GetSlots(storage_pb2.GetSlotsRequest(volume=ref))).revision == START + 24

    # A third node is asked for a branch before it has caught up.
    config, membership = (
        replace(storage_config(tmp_path / "third"), keeps_pages=False),
        Membership(),
    )
    point = {
        "bundle_end_lsn": START + 16,
        "lineage": lineage_to_wire(Lineage.of([(1, START), (2, START + 16)])),
    }
    branch = control_pb2.Branch(volume_id="new", parent_id=one.volume, point=point)
    fleet = control_pb2.StorageHeartbeatResponse(branches=[branch], members=[{"name": "sn-3"}])
    fleet.members.add(name=A).addresses.log = ahead.address
    with closing(Volumes(config)) as volumes:
        parent = volumes.create(one.volume, 1, VolumeMetadata(system_identifier=42, start=START))
        parent.fill(ONE, START, bytes(16), START + 16)
        put_bundle(parent, START)
        membership.learn("sn-3", fleet)
        async with running(Branching(config, volumes, membership, lambda: None, lambda: None)):
            await until_async(lambda: volumes.get("new"))
        assert volumes.find("new").bundles.oldest.end == START + 16


async def test_of_many_volumes_those_that_are_behind_are_filled(nodes: list[NodeProcess]) -> None:
    """Though the peers are asked about all of them at once."""
    ahead, behind = nodes
    names = [VolumeId(f"vol-{n}") for n in range(8)]
    async with log_client(ahead.address) as one, log_client(behind.address) as two:
        for name in names:
            for client in (one, two):
                await replace(client, volume=name).create(1, START)
        request = storage_pb2.GetPositionsRequest(volume_ids=[*names, "vol-9"])
        known = (await one.stub.GetPositions(request, timeout=TIMEOUT_S)).positions
        assert {name: each.start_lsn for name, each in known.items()} == dict.fromkeys(names, START)
        await asyncio.to_thread(behind.stop)
        missed = {names[2]: 100_000, names[5]: 200_000}
        for name, size in missed.items():
            await replace(one, volume=name).append(1, START, bytes(size))
        await asyncio.to_thread(behind.start)

        async def filled() -> bool:
            request = storage_pb2.GetPositionsRequest(volume_ids=names)
            found = (await two.stub.GetPositions(request, timeout=TIMEOUT_S)).positions
            return {n: found[n].scl - START for n in names} == dict.fromkeys(names, 0) | missed

        await until_async(filled)


async def test_after_adopt_a_node_is_filled_from_its_peer(nodes: list[NodeProcess]) -> None:
    async with log_client(nodes[0].address) as one, log_client(nodes[1].address) as two:
        clients: list[LogClient] = [one, two]
        for client in clients:
            await client.create(1, START)
        await one.append(1, START, bytes(900_000))
        lineage = Lineage.of([(1, START), (2, START + 900_000)])
        for client in clients:
            await client.fence(2)
        for client in clients:
            await client.adopt(2, lineage)

        async def filled() -> bool:
            return (await two.position(2)).scl == START + 900_000

        await until_async(filled)
        assert await two.append(2, START + 900_000, bytes(5)) == START + 900_005


async def test_a_poll_with_enough_answers_leaves_out_a_frozen_peer(nodes, monkeypatch):
    monkeypatch.setattr(peers_module, "_POSITION_TIMEOUT_SECONDS", TIMEOUT_S)
    fleet, membership = control_pb2.StorageHeartbeatResponse(), Membership()
    for name, node in zip((A, B), nodes, strict=True):
        fleet.members.add(name=name).addresses.log = node.address
        async with log_client(node.address) as client:
            await client.create(1, START)
    membership.learn(fleet.members.add(name="sn-3").name, fleet)
    volume, peers = client.volume, peers_module.Peers(membership)
    try:
        assert set(await peers.positions(volume)) == {A, B}
        os.kill(nodes[1].pid, signal.SIGSTOP)
        poll = await peers.poll([volume], lambda found: A in found[volume])
        assert (set(poll.positions[volume]), poll.complete) == ({A}, False)
    finally:
        await peers.close()
