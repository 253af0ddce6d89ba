"""The volume client: any one node can serve a read, and writes need a quorum.

A read fails only if no node can serve it, a quorum call does not wait for a hung node, and
StaleEpoch is never retried. Uses fake storage nodes that fail or hang.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from boreal.errors import (
    BorealError,
    CorruptData,
    DiskFull,
    IngestStopped,
    Internal,
    MalformedRequest,
    NoBundle,
    NotIndexedYet,
    NotMaterializable,
    OversizeRequest,
    QuorumUnavailable,
    StaleEpoch,
    UnknownVolume,
    Unreachable,
)
from boreal.quorum import Lineage
from boreal.types import (
    PAGE_BYTES,
    BlockNumber,
    Epoch,
    Fork,
    Lsn,
    NodeName,
    RelationFork,
    Timeline,
    VolumeId,
)
from compute_node.storage.client import BundleFile, BundleManifest, Deadlines
from compute_node.storage.page_import import PageRun
from compute_node.storage.read_path import (
    AVOID_S,
    PROBE_EVERY,
    NodeHealth,
    ReadTimeouts,
    order_nodes,
)
from compute_node.storage.volume_client import (
    DEFAULT_LIMITS,
    MAX_READ_LOG_BYTES,
    VolumeClient,
    VolumeClientLimits,
)
from tests.support.fake_storage import LOG_START, SYSTEM_IDENTIFIER, FakeStorageNode, running
from tests.support.waiting import TIMEOUT_S

HEAP = RelationFork(1663, 5, 16384, Fork.MAIN)
LSN = Lsn(LOG_START + 100)
LIMITS = replace(
    DEFAULT_LIMITS,
    pages=ReadTimeouts(attempt_s=TIMEOUT_S, total_s=2.0),
    ranges=ReadTimeouts(attempt_s=TIMEOUT_S, total_s=2.0),
    bulk=ReadTimeouts(attempt_s=TIMEOUT_S, total_s=2.0),
    changes=Deadlines(call_s=2 * TIMEOUT_S),  # who waits for a hung node waits for good
)
SHORT_ATTEMPTS = replace(
    LIMITS,
    pages=replace(LIMITS.pages, attempt_s=0.3),
    bulk=replace(LIMITS.bulk, attempt_s=0.5),
)
"""For hung nodes. A healthy node may time out too, so calls cannot be counted."""


def page_of(number: int) -> bytes:
    return bytes([number]) * PAGE_BYTES


@asynccontextmanager
async def six(
    epoch: int = 1, limits: VolumeClientLimits = LIMITS, clock: Callable[[], float] = time.monotonic
) -> AsyncIterator[tuple[VolumeClient, list[FakeStorageNode]]]:
    """A client of six nodes that hold five pages of HEAP."""
    nodes = [FakeStorageNode(f"sn-{number}") for number in range(1, 7)]
    for node in nodes:
        node.pages[HEAP] = [page_of(number) for number in range(1, 6)]
    client = VolumeClient(VolumeId("v"), Epoch(epoch), limits=limits, clock=clock)
    try:
        async with running(*nodes) as members:
            await client.set_members(members)
            yield client, nodes
    finally:
        await client.close()


async def page_at(client: VolumeClient, block: int) -> bytes | None:
    (page,) = await client.get_pages(HEAP, BlockNumber(block), 1, LSN)
    return page


def calls(nodes: list[FakeStorageNode], call: str) -> list[int]:
    return [node.calls.count(call) for node in nodes]


# --- reads --------------------------------------------------------------------------------------


async def test_one_node_is_asked_for_a_page() -> None:
    async with six() as (client, nodes):
        page = await page_at(client, 2)
        beyond = await page_at(client, 5)
        assert (page, beyond) == (page_of(3), None)
        assert sum(calls(nodes, "GetPages")) == 2


async def test_pages_are_returned_in_order_with_none_for_missing_blocks() -> None:
    async with six() as (client, _nodes):
        pages = await client.get_pages(HEAP, BlockNumber(1), 6, LSN)
        assert pages == [page_of(2), page_of(3), page_of(4), page_of(5), None, None]


async def test_relation_lists_wal_and_contents_are_read_from_any_node() -> None:
    async with six() as (client, nodes):
        for node in nodes[:5]:
            node.failure = UnknownVolume("not here")
        nodes[5].log = bytes(range(250)) * 100
        nodes[5].contents[hashlib.sha256(b"x").digest()] = b"x"
        assert await client.list_relations(LSN) == {HEAP: 5}
        assert (
            await client.read_log(Lsn(LOG_START + 3), Lsn(LOG_START + 20003))
            == (nodes[5].log[3:20003])
        )
        assert await client.get_content(hashlib.sha256(b"x").digest()) == b"x"


@pytest.mark.parametrize(
    "failure",
    [
        UnknownVolume("restored without it"),
        NotIndexedYet("behind", indexed_lsn=5),
        CorruptData("checksum"),
        IngestStopped("stopped", lsn=5),
        Internal("a bug"),
    ],
    ids=lambda failure: failure.code,
)
async def test_the_next_node_is_asked_when_one_cannot_serve(failure: BorealError) -> None:
    async with six(clock=lambda: 0.0) as (client, nodes):  # AVOID_S never passes
        for node in nodes[:5]:
            node.failure = failure
        for _ in range(20):
            assert await page_at(client, 0) == page_of(1)
        # Found once, the good node is asked first; the others are left alone for a while.
        assert calls(nodes, "GetPages") == [1, 1, 1, 1, 1, 20]


async def test_hung_and_dead_nodes_are_skipped() -> None:
    async with six(limits=SHORT_ATTEMPTS) as (client, nodes):
        nodes[0].hanging = nodes[1].hanging = True
        nodes[2].page_server.port = 1  # nobody listens there
        await client.set_members([node.member for node in nodes])
        assert await page_at(client, 0) == page_of(1)
        nodes[0].hanging = nodes[1].hanging = False


async def test_a_read_that_fails_on_all_nodes_reports_each_nodes_error() -> None:
    async with six() as (client, nodes):
        for node in nodes:
            node.failure = CorruptData(f"checksum on {node.name}")
        with pytest.raises(QuorumUnavailable) as raised:
            await page_at(client, 0)
        assert all(f"checksum on {node.name}" in raised.value.message for node in nodes)
        assert "1663/5/16384:0" in raised.value.message


async def test_a_read_is_retried_until_a_node_has_caught_up() -> None:
    async with six() as (client, nodes):
        for node in nodes:
            node.failure = NotIndexedYet("behind", indexed_lsn=5)
        reading = asyncio.create_task(page_at(client, 0))
        while sum(calls(nodes, "GetPages")) < 6:
            await asyncio.sleep(0.005)
        nodes[3].failure = None
        assert await reading == page_of(1)


async def test_nodes_that_live_are_waited_for() -> None:
    async with six(limits=SHORT_ATTEMPTS) as (client, nodes):
        for node in nodes:
            node.hanging = True
        reading = asyncio.create_task(page_at(client, 0))
        listing = asyncio.create_task(client.list_relations(LSN))
        # Each has been asked for longer than dead ones are.
        late = await asyncio.wait({reading, listing}, timeout=2 * LIMITS.pages.total_s)
        assert late == (set(), {reading, listing})
        for node in nodes:
            node.hanging = False
        assert await reading == page_of(1)
        assert await listing == {HEAP: 5}


async def test_dead_nodes_are_waited_for_only_by_vital_reads() -> None:
    async with six() as (client, nodes):
        ports = [node.page_server.port for node in nodes]
        for node in nodes:
            node.page_server.port = 1  # nobody listens there
        await client.set_members([node.member for node in nodes])
        replaying = asyncio.create_task(client.get_pages(HEAP, BlockNumber(0), 1, LSN, vital=True))
        with pytest.raises(QuorumUnavailable) as raised:
            await page_at(client, 0)
        assert raised.value.details["answered"] == 0
        assert not replaying.done()
        nodes[4].page_server.port = ports[4]
        await client.set_members([node.member for node in nodes])
        assert await replaying == [page_of(1)]


async def test_not_materializable_is_raised_without_trying_another_node() -> None:
    async with six() as (client, nodes):
        for node in nodes:
            node.failure = NotMaterializable("no redo for it")
        with pytest.raises(NotMaterializable):
            await page_at(client, 0)
        assert sum(calls(nodes, "GetPages")) == 1


async def test_a_read_raises_stale_epoch_and_succeeds_under_the_newer_epoch() -> None:
    async with six() as (client, nodes):
        for node in nodes:
            node.state = node.state.fence(Epoch(4))
        with pytest.raises(StaleEpoch) as raised:
            await page_at(client, 0)
        client.raise_epoch(Epoch(raised.value.details["promised_epoch"]))
        client.raise_epoch(Epoch(2))  # never back
        assert client.epoch == 4
        assert await page_at(client, 0) == page_of(1)


async def test_a_read_from_a_named_node_asks_no_other_and_raises_its_error() -> None:
    async with six() as (client, nodes):
        nodes[3].failure = CorruptData("checksum")
        with pytest.raises(CorruptData):
            await client.get_pages(HEAP, BlockNumber(0), 1, LSN, node=NodeName("sn-4"))
        with pytest.raises(Unreachable, match="sn-9 is not one of the storage nodes"):
            await client.get_pages(HEAP, BlockNumber(0), 1, LSN, node=NodeName("sn-9"))
        assert sum(calls(nodes, "GetPages")) == 1


async def test_an_incomplete_wal_read_raises_corrupt_data() -> None:
    async with six() as (client, nodes):
        nodes[0].log = b"short"
        with pytest.raises(CorruptData, match="sent 5 bytes"):
            await client.read_log(LOG_START, Lsn(LOG_START + 6), node=NodeName("sn-1"))


async def test_requests_out_of_range_are_refused() -> None:
    client = VolumeClient(VolumeId("v"), Epoch(1), limits=LIMITS)
    with pytest.raises(MalformedRequest):
        await client.get_pages(HEAP, BlockNumber(0), 0, LSN)
    with pytest.raises(OversizeRequest):
        await client.read_log(Lsn(0), Lsn(MAX_READ_LOG_BYTES + 1))
    with pytest.raises(MalformedRequest):
        PageRun(relation=HEAP, first=BlockNumber(0), pages=b"half")
    with pytest.raises(QuorumUnavailable):
        await client.fence(Epoch(2))


# --- quorum calls -------------------------------------------------------------------------------


async def test_fence_and_adopt_need_four_nodes_and_do_not_wait_for_hung_ones() -> None:
    async with six() as (client, nodes):
        nodes[0].hanging = nodes[5].hanging = True
        fenced = await asyncio.wait_for(client.fence(Epoch(2)), TIMEOUT_S)
        assert set(fenced) == {"sn-2", "sn-3", "sn-4", "sn-5"}
        assert all(position.state.promised == 2 for position in fenced.values())
        assert client.epoch == 2

        lineage = Lineage.of([(1, LOG_START), (2, LOG_START)])
        nodes[0].hanging = nodes[5].hanging = False
        adopted = await client.adopt(lineage)
        assert len(adopted) >= 4
        assert all(position.state.lineage == lineage for position in adopted.values())
        # Those that were not waited for take it too.
        async with asyncio.timeout(TIMEOUT_S):
            while not all(node.state.lineage == lineage for node in nodes):
                await asyncio.sleep(0.005)


async def test_recovery_refuses_another_writers_epoch() -> None:
    """A reader takes over newer epochs; what it does as a writer must not be done under one."""
    async with six() as (client, nodes):
        await client.fence(Epoch(4))
        client.raise_epoch(Epoch(5))  # a page was refused, while recovery is under way
        with pytest.raises(StaleEpoch):
            await client.fence(Epoch(4))
        with pytest.raises(StaleEpoch):
            await client.adopt(Lineage.of([(1, LOG_START), (4, LOG_START)]))
        assert all(node.state.promised == 4 for node in nodes if node.state.promised != 1)


async def test_fence_fails_at_once_when_three_nodes_refuse() -> None:
    async with six() as (client, nodes):
        for node in nodes[:3]:
            node.failure = Internal(f"trouble on {node.name}")
        nodes[3].hanging = True
        with pytest.raises(QuorumUnavailable) as raised:
            await asyncio.wait_for(client.fence(Epoch(2)), TIMEOUT_S)
        assert raised.value.details["needed"] == 4
        assert "trouble on sn-1" in raised.value.message
        nodes[3].hanging = False


async def test_fence_raises_stale_epoch_at_the_first_such_answer() -> None:
    async with six(epoch=3) as (client, nodes):
        nodes[2].state = nodes[2].state.fence(Epoch(9))
        for node in (*nodes[:2], *nodes[3:]):
            node.hanging = True
        with pytest.raises(StaleEpoch) as raised:
            await asyncio.wait_for(client.fence(Epoch(4)), TIMEOUT_S)
        assert raised.value.details["promised_epoch"] == 9
        for node in nodes:
            node.hanging = False


async def test_positions_are_those_of_the_nodes_that_answer() -> None:
    async with six() as (client, nodes):
        nodes[0].failure = nodes[1].failure = UnknownVolume("not here")
        positions = await client.positions(within_s=TIMEOUT_S)
        assert set(positions) == {"sn-3", "sn-4", "sn-5", "sn-6"}
        assert positions[NodeName("sn-3")].state == nodes[2].state
        assert positions[NodeName("sn-3")].system_identifier == SYSTEM_IDENTIFIER
        nodes[0].failure, nodes[0].hanging = None, True
        nodes[2].failure = UnknownVolume("not here")
        assert set(await client.positions(within_s=0.01)) == {"sn-4", "sn-5", "sn-6"}
        nodes[3].failure = UnknownVolume("not here")
        asking = asyncio.create_task(client.positions(within_s=0.01))
        while nodes[5].calls.count("GetPosition") < 3:
            await asyncio.sleep(0.005)
        nodes[0].hanging = False  # late, but a read quorum needs it
        assert set(await asking) == {"sn-1", "sn-5", "sn-6"}
        nodes[2].failure = nodes[3].failure = None
        states = await client.index_states(within_s=TIMEOUT_S)
        assert set(states) == {node.name for node in nodes} - {"sn-2"}


async def test_a_volume_is_created_and_imported_on_every_healthy_node() -> None:
    async with six() as (client, nodes):
        for node in nodes:
            node.pages.clear()
        nodes[4].failure = Internal("no")
        await client.create_volume(system_identifier=SYSTEM_IDENTIFIER, start=LOG_START)
        pages = {HEAP: [page_of(number % 251) for number in range(300)]}  # more than a message has
        pages |= {HEAP._replace(relation=1000 + n): [page_of(n)] * (n % 3) for n in range(200)}
        taken = await client.import_pages(
            LSN,
            (
                PageRun(relation=fork, first=BlockNumber(0), pages=b"".join(content))
                for fork, content in pages.items()
            ),
        )
        good = [node for node in nodes if node.failure is None]
        assert taken == {node.name: sum(map(len, pages.values())) for node in good}
        assert all(node.pages == pages for node in good)
        assert all(node.created and node.created.start_lsn == LOG_START for node in good)


@pytest.mark.parametrize(
    ("failure", "raised"), [(Internal("no"), QuorumUnavailable), (DiskFull("no"), DiskFull)]
)
async def test_an_import_fails_if_too_few_nodes_take_the_pages(failure, raised) -> None:
    async with six() as (client, nodes):
        for node in nodes:
            node.pages.clear()
        for node in nodes[3:]:
            node.failure = failure
        run = PageRun(relation=HEAP, first=BlockNumber(0), pages=page_of(1))
        with pytest.raises(raised, match=r"sn-[456]: .*no"):
            await client.import_pages(LSN, [run])


async def test_reads_use_only_the_current_members() -> None:
    async with six() as (client, nodes):
        assert list(client.members) == [node.name for node in nodes]
        await client.set_members([nodes[1].member])
        assert [node.name for node in client.nodes] == ["sn-2"]
        assert await page_at(client, 0) == page_of(1)
        assert calls(nodes, "GetPages") == [0, 1, 0, 0, 0, 0]


# --- bundles ------------------------------------------------------------------------------------


def bundle(end: int, *contents: bytes) -> tuple[BundleManifest, dict[bytes, bytes]]:
    by_hash = {hashlib.sha256(content).digest(): content for content in contents}
    files = [
        BundleFile(path=f"file-{n}", sha256=sha256, size_bytes=len(content), mode=0o600)
        for n, (sha256, content) in enumerate(by_hash.items())
    ]
    directory = BundleFile(path="pg_xact", sha256=b"", size_bytes=0, mode=0o700)
    manifest = BundleManifest(
        redo=Lsn(end - 10),
        end=Lsn(end),
        timeline=Timeline(1),
        epoch=Epoch(1),
        taken_at="now",
        files=(directory, *files),
    )
    return manifest, by_hash


async def test_a_bundle_round_trips_and_unchanged_files_are_not_sent_again() -> None:
    async with six() as (client, nodes):
        big = bytes(range(256)) * 5000  # more than one chunk
        manifest, contents = bundle(1000, b"control", b"", big)
        put = await client.put_bundle(manifest, contents.__getitem__)
        assert len(put.nodes) >= 4
        assert put.files_sent == 3 * len(put.nodes)
        assert await client.latest_bundle() == manifest
        assert await client.get_content(hashlib.sha256(big).digest()) == big
        async with asyncio.timeout(TIMEOUT_S):  # those not waited for
            while not all(node.manifests for node in nodes):
                await asyncio.sleep(0.005)

        newer, contents = bundle(2000, b"control", b"", big, b"changed")
        put = await client.put_bundle(newer, contents.__getitem__)
        assert put.files_sent == len(put.nodes)
        assert put.bytes_sent == len(b"changed") * len(put.nodes)
        assert await client.latest_bundle() == newer
        assert await client.latest_bundle(Lsn(1999)) == manifest


async def test_the_newest_bundle_is_found_through_any_three_nodes() -> None:
    async with six() as (client, nodes):
        old, _ = bundle(1000)
        new, _ = bundle(2000)
        await client.put_bundle(old, dict[bytes, bytes]().__getitem__)
        nodes[0].failure = nodes[1].failure = Internal("away")
        await client.put_bundle(new, dict[bytes, bytes]().__getitem__)
        nodes[0].failure = nodes[1].failure = None
        for node in nodes[3:]:  # of the four that have it, one is left
            node.failure = Internal("away")
        assert await client.latest_bundle() == new
        nodes[2].failure = Internal("away")
        with pytest.raises(QuorumUnavailable):
            await client.latest_bundle()


async def test_the_newest_slots_are_found_through_any_three_nodes() -> None:
    async with six() as (client, nodes):
        assert await client.latest_slots() == b""
        await client.put_slots(1, b"old")
        nodes[0].failure = nodes[1].failure = Internal("away")
        await client.put_slots(2, b"new")
        nodes[0].failure = nodes[1].failure = None
        for node in nodes[3:]:
            node.failure = Internal("away")
        assert await client.latest_slots() == b"new"


async def test_slots_of_an_earlier_term_are_void() -> None:
    async with six() as (client, _):
        await client.put_slots(1, b"old")
        client.raise_epoch(Epoch(2))
        assert await client.latest_slots() == b"old"
        client.raise_epoch(Epoch(2**40 + 1))
        assert await client.latest_slots() == b""
        await client.put_slots(1, b"new")
        assert await client.latest_slots() == b"new"


async def test_no_bundle_is_raised_only_if_a_read_quorum_answers() -> None:
    async with six() as (client, nodes):
        with pytest.raises(NoBundle):
            await client.latest_bundle()
        for node in nodes[:4]:
            node.failure = Internal("away")
        with pytest.raises(QuorumUnavailable):
            await client.latest_bundle()


async def test_a_content_with_a_wrong_hash_is_fetched_from_another_node() -> None:
    async with six() as (client, nodes):
        sha256 = hashlib.sha256(b"right").digest()
        for node in nodes:
            node.contents[sha256] = b"wrong"
        nodes[4].contents[sha256] = b"right"
        assert await client.get_content(sha256) == b"right"


# --- choosing a node ----------------------------------------------------------------------------

A, B, C = NodeName("a"), NodeName("b"), NodeName("c")


def test_nodes_are_ordered_by_latency() -> None:
    health = {
        A: NodeHealth(latency_s=0.3),
        B: NodeHealth(latency_s=0.1),
        C: NodeHealth(latency_s=0.2),
    }
    assert order_nodes(health, now=0.0, turn=1) == [B, C, A]


def test_a_node_without_a_measured_latency_is_tried_first() -> None:
    assert order_nodes({A: NodeHealth(latency_s=0.3), B: NodeHealth()}, now=0.0, turn=1) == [B, A]


def test_a_failed_node_is_tried_last_for_a_limited_time() -> None:
    health = {
        A: NodeHealth(latency_s=0.1).failed(100.0),
        B: NodeHealth(latency_s=0.9),
        C: NodeHealth(latency_s=0.1).failed(99.0),
    }
    assert order_nodes(health, now=100.0, turn=1) == [B, C, A]
    assert order_nodes(health, now=99.0 + AVOID_S, turn=1) == [C, B, A]
    assert order_nodes(health, now=100.0 + AVOID_S, turn=1) == [A, C, B]


def test_every_good_node_is_probed_now_and_then() -> None:
    health = {name: NodeHealth(latency_s=n + 1.0) for n, name in enumerate((A, B, C))}
    first = [order_nodes(health, now=0.0, turn=turn)[0] for turn in range(1, 4 * PROBE_EVERY + 1)]
    assert first.count(A) == 4 * PROBE_EVERY - 4
    assert first.count(B) == first.count(C) == 2


def test_latency_is_smoothed_and_an_answer_clears_a_failure() -> None:
    health = NodeHealth().answered(1.0)
    assert health.latency_s == 1.0
    assert 1.0 < health.answered(2.0).latency_s < 2.0
    assert health.failed(7.0).answered(1.0) == health
