"""The scrubber finds damage in the WAL, bundles and state, and repairs it or says why it cannot.

Three log-only nodes serve each other over gRPC inside the test's process. The tests change their
files, run a scrubber on one, and read the result with the node's own readers.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator, Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from google_crc32c import value

from boreal.errors import CorruptData, CorruptWal, NewerFormat
from boreal.quorum import Lineage
from boreal.rpc.generated import fleet_pb2, storage_pb2
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Epoch, Lsn, Timeline
from storage_node.log.bundles import BundleStore
from storage_node.log.encrypted_file import TAIL_SLOT_BYTES, TAILS_AT
from storage_node.log.segment import Segment
from storage_node.log.state_file import read_state
from storage_node.log.volume_log import REPAIR_DIRECTORY, create_file
from tests.support.storage_node.scrub_kit import (
    START,
    VOLUME,
    Node,
    fill,
    flip,
    flip_wal,
    group,
    introduce,
    wal,
)
from tests.support.storage_node.segment_kit import log_file, new_keys, sidecar_file
from tests.support.waiting import TIMEOUT_S, until_async

END = Lsn(START + 40 * PAGE_BYTES + 1234)
both_ciphers = pytest.mark.parametrize("encrypted", [False, True], ids=["plain", "encrypted"])


@pytest.fixture(autouse=True)
def _no_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A peer that is slow to answer would count as down, and a repair take a second attempt."""
    monkeypatch.setattr("storage_node.log.peers._POSITION_TIMEOUT_SECONDS", TIMEOUT_S)


@pytest.fixture
def encrypted() -> bool:
    return False


@pytest.fixture
async def nodes(tmp_path: Path, encrypted: bool) -> AsyncIterator[list[Node]]:
    async with group(tmp_path, 3, new_keys(tmp_path) if encrypted else None) as nodes:
        for node in nodes:
            fill(node.create(), END)
        yield nodes


def outcomes(report: fleet_pb2.ScrubReport) -> list[tuple[str, bool]]:
    return [(damage.kind, damage.repaired) for damage in report.damages]


def repaired(report: fleet_pb2.ScrubReport) -> bool:
    return bool(report.damages) and all(damage.repaired for damage in report.damages)


def assert_intact(node: Node) -> None:
    """It serves all its WAL, takes more, and does so after a restart too."""
    end = Lsn(node.segment.state.scl + 10_000)
    fill(node.segment, end)
    for _ in range(2):
        assert node.segment.reader.read(START, end) == wal(START, end)
        assert not node.segment.failure
        assert not (node.segment.layout.log / REPAIR_DIRECTORY).exists()
        node.reopen()


def page(number: int) -> Lsn:
    return Lsn(START + number * PAGE_BYTES)


def _flip_tail(segment: Segment) -> None:
    path = log_file(segment, START)
    if segment.cipher.encrypted:
        flip(path, TAILS_AT + TAIL_SLOT_BYTES + 100)  # that of the first sync
    else:
        flip(path, END - START - 5)


_DAMAGES: dict[str, Callable[[Segment], object]] = {
    "page": lambda segment: flip_wal(segment, page(7)),
    "tail": _flip_tail,
    "short": lambda segment: os.truncate(log_file(segment, START), 50_000),
    "missing": lambda segment: log_file(segment, START).unlink(),
}


@both_ciphers
@pytest.mark.parametrize("damage", _DAMAGES.values(), ids=_DAMAGES.keys())
async def test_the_file_that_takes_appends_is_repaired(
    nodes: list[Node], damage: Callable[[Segment], object]
) -> None:
    damage(nodes[0].segment)
    assert outcomes(await nodes[0].scrub()) == [("wal", True)]
    assert_intact(nodes[0])


@pytest.mark.parametrize("offset", [3, 17, 22, 64 + 4 * 9], ids=["magic", "tail", "fill", "page"])
async def test_a_damaged_checksum_file_is_repaired(nodes: list[Node], offset: int) -> None:
    flip(sidecar_file(nodes[0].segment, START), offset)
    assert outcomes(await nodes[0].scrub()) == [("wal", True)]
    assert_intact(nodes[0])


@both_ciphers
async def test_an_intact_copy_is_left_alone(nodes: list[Node]) -> None:
    file = log_file(nodes[0].segment, START).stat().st_ino
    report = await nodes[0].scrub()
    assert (report.checked_bytes, report.running, outcomes(report)) == (END - START, False, [])
    assert log_file(nodes[0].segment, START).stat().st_ino == file


async def test_a_full_file_is_repaired_and_its_hard_links_are_not_changed(
    nodes: list[Node], tmp_path: Path
) -> None:
    own = nodes[0].segment
    for node in nodes[:2]:
        fill(node.segment, START + WAL_SEGMENT_BYTES + 5000)
    flip_wal(own, page(2000))
    link = tmp_path / "link"
    link.hardlink_to(log_file(own, START))
    before = link.read_bytes()
    assert outcomes(await nodes[0].scrub()) == [("wal", True)]
    assert own.reader.read(START, own.state.scl) == wal(START, own.state.scl)
    assert link.read_bytes() == before


@both_ciphers
async def test_appends_go_on_during_a_repair(nodes: list[Node]) -> None:
    async def write() -> None:
        while True:
            for node in nodes:
                fill(node.segment, node.segment.state.scl + 700)
            await asyncio.sleep(0.002)

    _flip_tail(nodes[0].segment)
    flip_wal(nodes[0].segment, page(3))
    writer = asyncio.create_task(write())
    try:
        await nodes[0].scrub()
        if nodes[0].segment.failure:  # the peers had not got the damaged page's end yet
            await nodes[0].scrub_until(repaired)
    finally:
        writer.cancel()
    assert_intact(nodes[0])


@both_ciphers
async def test_what_a_read_or_the_opening_finds_is_repaired_without_a_pass(
    nodes: list[Node],
) -> None:
    node = nodes[0]
    flip_wal(node.segment, page(7))
    with pytest.raises(CorruptWal):
        node.segment.reader.read(START, END)
    assert not (await node.scrub_until(repaired)).finished_unix_ms
    if not node.segment.cipher.encrypted:
        flip_wal(node.segment, page(9))
        node.reopen()
        assert node.segment.failure
        await node.scrub_until(repaired)
    assert_intact(node)


@pytest.mark.parametrize("renamed", [False, True])
async def test_a_crash_during_a_repair_loses_nothing(nodes: list[Node], renamed: bool) -> None:
    """The files are as a kill leaves them before the first rename, or between the two."""
    node, own = nodes[0], nodes[0].segment
    flip_wal(own, page(7))
    flip(sidecar_file(own, START), 64 + 4 * 9)
    directory = own.layout.log / REPAIR_DIRECTORY
    directory.mkdir()
    with closing(create_file(directory, Timeline(1), START, own.cipher)) as new:
        new.write(wal(START, END))
    if renamed:
        new.path.replace(log_file(own, START))
    node.reopen()
    assert (node.segment.state.scl, directory.exists()) == (END, False)
    await node.scrub_until(repaired)
    assert_intact(node)


async def test_a_file_is_put_together_from_copies_that_are_all_damaged(nodes: list[Node]) -> None:
    for node, numbers in zip(nodes, [(5, 6), (5, 7), (6, 7)], strict=True):
        for number in numbers:
            flip_wal(node.segment, page(number))
    assert outcomes(await nodes[0].scrub()) == [("wal", True)]
    assert_intact(nodes[0])


async def test_damage_is_reported_until_a_peer_can_repair_it_also_after_a_restart(
    nodes: list[Node],
) -> None:
    own, damaged_too, away = nodes
    for node in (own, damaged_too):
        flip_wal(node.segment, page(7))
    await away.stop()
    before = log_file(own.segment, START).read_bytes()
    (damage,) = (await own.scrub()).damages
    assert (damage.repaired, "damaged on sn-2 too" in damage.why_not) == (False, True)
    assert own.segment.failure
    assert log_file(own.segment, START).read_bytes() == before
    assert not own.discarded

    own.segment.damaged_wal.clear()  # only the position file remembers it now
    await away.start()
    introduce(nodes)
    await own.scrub_until(repaired)
    assert_intact(own)


async def test_nothing_is_taken_from_another_lineage(nodes: list[Node]) -> None:
    other = Lineage.of([(1, START), (2, page(5))])
    for node in nodes[1:]:
        node.segment.adopt(Epoch(2), other)
        fill(node.segment, END, seed=1)
    assert outcomes(await nodes[0].scrub()) == []
    flip_wal(nodes[0].segment, page(7))
    assert outcomes(await nodes[0].scrub()) == [("wal", False)]

    nodes[0].segment.adopt(Epoch(2), other)  # which cuts the damage away
    assert not nodes[0].segment.failure
    assert outcomes(await nodes[0].scrub()) == []


async def test_a_fenced_peer_is_a_source(nodes: list[Node]) -> None:
    for node in nodes:
        node.segment.fence(Epoch(5))
    flip_wal(nodes[0].segment, page(7))
    assert outcomes(await nodes[0].scrub()) == [("wal", True)]


@both_ciphers
async def test_a_truncation_through_a_damaged_page_is_completed(nodes: list[Node]) -> None:
    own = nodes[0].segment
    second = Lineage.of([(1, START), (2, page(7) + 4000)])
    flip_wal(own, page(7))
    if own.cipher.encrypted:
        with pytest.raises(CorruptData):
            own.adopt(Epoch(2), second)
    else:
        own.adopt(Epoch(2), second)
    assert outcomes(await nodes[0].scrub()) == [("wal", True)]
    own.adopt(Epoch(2), second)
    assert_intact(nodes[0])


async def test_wal_with_valid_checksums_yields_only_to_a_majority(nodes: list[Node]) -> None:
    wrong, right, away = nodes
    for node in nodes:
        fill(node.segment, END + 3000, seed=node is wrong)
    assert outcomes(await right.scrub()) == []
    await away.stop()
    assert outcomes(await wrong.scrub()) == [("wal", False)]
    await away.start()
    introduce(nodes)
    assert outcomes(await wrong.scrub()) == [("wal", True)]
    assert_intact(wrong)


async def test_a_rebuild_is_asked_for_if_every_peer_has_deleted_the_wal(tmp_path: Path) -> None:
    async with group(tmp_path, 3) as (own, *peers):
        fill(own.create(), END)
        flip_wal(own.segment, page(7))
        peers[0].create(START + WAL_SEGMENT_BYTES)
        await own.scrub()
        assert not own.discarded
        peers[1].create(START + WAL_SEGMENT_BYTES)
        (damage,) = (await own.scrub()).damages
        assert "must be rebuilt, but the peers are not sound" in damage.why_not
        assert VOLUME in own.discarded


# --- bundles -------------------------------------------------------------------------------------


def put_bundle(store: BundleStore, number: int) -> storage_pb2.BundleManifest:
    content = b"content %d" % number * 100
    digest = hashlib.sha256(content).digest()
    store.restore_content(digest, [content])
    file = storage_pb2.BundleFile(path="file", sha256=digest, size_bytes=len(content))
    manifest = storage_pb2.BundleManifest(
        redo_lsn=START, end_lsn=page(number), epoch=1, files=[file]
    )
    store.put_manifest(manifest)
    return manifest


def bundle_files(node: Node) -> list[Path]:
    return sorted(path for path in node.segment.layout.bundles.rglob("*") if path.is_file())


@both_ciphers
async def test_every_file_of_the_bundles_is_repaired(nodes: list[Node]) -> None:
    for revision, node in zip((2, 1, 2), nodes, strict=True):
        manifests = [put_bundle(node.segment.bundles, number) for number in (1, 2)]
        node.segment.bundles.put_slots(storage_pb2.ReplicationSlots(epoch=1, revision=revision))
    lost, *others = bundle_files(nodes[0])
    lost.unlink()
    for path in others:
        flip(path, 5)
    assert outcomes(await nodes[0].scrub()) == [("bundle", True)] * 5
    store = nodes[0].segment.bundles
    assert [store.read_manifest(path) for path in store.manifest_files()] == manifests[::-1]
    assert all(store.read(manifest.files[0].sha256) for manifest in manifests)
    assert (store.slots().revision, store.oldest.end) == (2, page(1))


async def test_slots_that_a_write_finds_damaged_wait_for_a_majority(nodes: list[Node]) -> None:
    slots = storage_pb2.ReplicationSlots(epoch=1, revision=1)
    for node in nodes:
        node.segment.bundles.put_slots(slots)
    flip(bundle_files(nodes[0])[0], 5)
    with pytest.raises(CorruptData):
        nodes[0].segment.bundles.put_slots(slots)
    await nodes[2].stop()
    assert outcomes(await nodes[0].scrub_until(outcomes)) == [("bundle", False)]
    await nodes[2].start()
    introduce(nodes)
    await nodes[0].scrub_until(repaired)
    assert nodes[0].segment.bundles.slots() == slots


async def test_a_damaged_bundle_is_deleted_only_if_every_peer_has_done_so(
    nodes: list[Node],
) -> None:
    store = nodes[0].segment.bundles
    put_bundle(store, 1)
    newer = put_bundle(store, 2)
    put_bundle(nodes[1].segment.bundles, 2)
    flip(store.manifest_files()[-1], 5)
    assert outcomes(await nodes[0].scrub()) == [("bundle", False)]
    put_bundle(nodes[2].segment.bundles, 2)
    assert outcomes(await nodes[0].scrub()) == [("bundle", True)]
    assert [store.read_manifest(path) for path in store.manifest_files()] == [newer]


# --- the state file ------------------------------------------------------------------------------


async def test_the_state_of_an_open_copy_is_written_again(nodes: list[Node]) -> None:
    segment = nodes[0].segment
    segment.fence(Epoch(7))
    flip(segment.layout.state, 30)
    assert outcomes(await nodes[0].scrub()) == [("state", True)]
    assert read_state(segment.layout.state).promised == 7


@pytest.mark.parametrize("encrypted", [True])
async def test_a_damaged_key_file_needs_a_rebuild(nodes: list[Node]) -> None:
    flip(nodes[0].segment.layout.root / "key", 60)
    assert outcomes(await nodes[0].scrub()) == [("state", False)]
    assert VOLUME in nodes[0].discarded


async def test_only_damage_discards_a_copy_that_does_not_open(nodes: list[Node]) -> None:
    damaged, newer, misconfigured = nodes
    paths = [node.segment.layout.state for node in nodes]
    for node in nodes:
        node.volumes.close()
    flip(paths[0], 30)
    body = b'{"format": 999}'
    paths[1].write_bytes(b"%08x %s\n" % (value(body), body))
    misconfigured.config = replace(misconfigured.config, keeps_pages=True)
    for node in nodes:
        node.reopen()
        await node.scrub()
    assert isinstance(newer.volumes.broken[VOLUME], NewerFormat)
    assert [bool(node.discarded) for node in (damaged, newer, misconfigured)] == [1, 0, 0]


# --- the schedule --------------------------------------------------------------------------------


async def test_a_scheduled_pass_goes_on_after_a_restart(nodes: list[Node]) -> None:
    node = nodes[0]
    node.config = replace(node.config, scrub_interval_s=1e-6)
    async with node.scrubbing() as scrubber:
        await until_async(lambda: scrubber.progress.began_unix_s if scrubber.progress.at else None)
    stopped = scrubber.progress
    async with node.scrubbing() as scrubber:
        assert scrubber.progress == stopped
    node.config = replace(node.config, scrub_interval_s=0)
    assert (await node.scrub()).checked_bytes == END - START
