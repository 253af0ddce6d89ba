"""Goal: damage under pages/ is found and repaired at every LSN that is still readable, or else the
copy is given up; no wrong page is served meanwhile, and sound copies raise no alarm.

Method: three page services with the same random history (truncations, copied databases, records
without redo), which collect garbage at different times. Bits are flipped by seed. Every page is
then compared with the history's model, and the offline check must be clean.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from boreal.engines.postgres.engine import ENGINE
from boreal.engines.postgres.wal import Rmgr
from boreal.types import PAGE_BYTES, PageKey, VolumeId
from storage_node.index.entries import page_key
from storage_node.index.page_images import Refusal, image_row, refusal_row
from storage_node.pages.copying import copy_parent_pages
from storage_node.pages.peer_pages import PeerPages, outvoting
from storage_node.pages.repair import PageRepair
from tests.support.ports import free_ports
from tests.support.seeds import seeds
from tests.support.storage_node.history import History, HistoryRedo, State
from tests.support.storage_node.history_kit import Killed, die_at_write
from tests.support.storage_node.page_scrub_kit import (
    Findings,
    Node,
    StandInRedo,
    flip,
    records,
    scrub,
    serving,
    wrong_pages,
)
from tests.support.storage_node.page_volume_kit import VOLUME
from tests.support.storage_node.segment_kit import new_keys
from tests.support.waiting import until_async
from tests.support.wal_builder import body

BRANCH = VolumeId("branch-1")
_STATES = 12


@pytest.fixture(autouse=True)
def _stand_in_redo(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ENGINE, "redo", StandInRedo(HistoryRedo()))


@dataclass
class Group:
    """The node under test, its peers, and the model."""

    node: Node
    peers: list[Node]
    history: History
    chance: random.Random

    @property
    def readable(self) -> list[State]:
        index = self.node.volume.materialization.index
        states = self.history.states
        return [x for x in states if x.lsn >= index.lowest or x.lsn in index.pinned_lsns]

    def faults(self) -> tuple[list[PageKey], list[PageKey]]:
        """The wrong pages and the damaged ones, at all readable LSNs."""
        found = [wrong_pages(self.node.volume, state) for state in self.readable]
        return [x for wrong, _ in found for x in wrong], [x for _, bad in found for x in bad]

    async def scrub(self, volume: VolumeId = VOLUME, *, suspects_only: bool = False) -> Findings:
        peers = [peer.address for peer in self.peers]
        return await scrub(self.node.address, peers, volume, suspects_only=suspects_only)

    async def repair_suspects(self) -> Findings:
        """Do as the log process does while there are suspects."""
        found = Findings()
        for _ in range(20):
            if self.node.segment.shared.page_suspects:
                found.damages += (await self.scrub(suspects_only=True)).damages
        return found

    def damage_records(self, share: float) -> None:
        for store in self.node.images, self.node.volume.store.images:
            for _, path, within in records(store):
                if self.chance.random() < share:
                    flip(path, self.chance, within)

    async def assert_whole(self) -> None:
        assert (await self.repair_suspects()).unrepaired == []
        assert self.faults() == ([], [])
        assert (await self.scrub()).damages == []
        assert self.node.segment.shared.page_suspects == 0
        for node in self.node, *self.peers:
            await node.collect_garbage(self.history.wal.end)
        assert await self.node.offline_check() == []
        await self.node.restart()
        assert self.faults() == ([], [])


@asynccontextmanager
async def grouped(
    directory: Path,
    seed: int,
    *,
    encrypted: bool = False,
    horizons: tuple[int, int, int] = (8, 8, 8),
    peers_pin: bool = True,
) -> AsyncIterator[Group]:
    """Readers have pinned two early states. `horizons` are numbers of states."""
    history = History(seed)
    while len(history.states) < _STATES:
        until = history.wal.end + 80_000
        while history.wal.end < until:
            history.step()
            history.wal.add(Rmgr.XLOG, 0x20, body(bytes(2000)))  # it fills layers sooner
        if len(history.states) in {2, 7}:
            history._copy_database()
            history._unknown()
        history.remember()
    keys = new_keys(directory) if encrypted else None
    nodes = [Node(directory / name, history, keys) for name in "abc"]
    async with serving(nodes):
        for node, horizon in zip(nodes, horizons, strict=True):
            for number in (1, 3) if peers_pin or node is nodes[0] else ():
                await node.volume.pin_reader_point(f"db-{number}", history.states[number].lsn)
            await node.collect_garbage(history.states[horizon].lsn)
        yield Group(nodes[0], nodes[1:], history, random.Random(seed))


@pytest.mark.parametrize("seed", seeds(1, long=6))
async def test_sound_copies_raise_no_alarm(tmp_path: Path, seed: int) -> None:
    async with grouped(tmp_path, seed, horizons=(7, 0, 11), peers_pin=False) as group:
        nodes = [group.node, *group.peers]
        for node in nodes:
            found = await scrub(node.address, [x.address for x in nodes if x is not node])
            assert (found.damages, found.needs_rebuild) == ([], False)
            assert found.checked_bytes > PAGE_BYTES * sum(group.history.sizes.values())


@pytest.mark.parametrize("seed", seeds(1, long=4))
async def test_a_rebuilt_copy_raises_no_alarm_and_is_repaired(tmp_path: Path, seed: int) -> None:
    async with grouped(tmp_path, seed, horizons=(0, 8, 11)) as group:
        first, second = group.peers
        await group.node.rebuild(first, group.history)
        assert (await group.scrub()).damages == []
        assert (await scrub(second.address, [group.node.address])).damages == []

        group.damage_records(0.3)

        assert (await group.scrub()).unrepaired == []
        await group.assert_whole()


@pytest.mark.parametrize("encrypted", [False, True])
@pytest.mark.parametrize("seed", seeds(1, long=16))
async def test_flipped_bits_are_repaired(tmp_path: Path, seed: int, *, encrypted: bool) -> None:
    chance = random.Random(seed + encrypted)
    horizons = (chance.choice((0, 6, 8)), chance.choice((0, 8, 11)), 11)
    async with grouped(tmp_path, seed, encrypted=encrypted, horizons=horizons) as group:
        group.damage_records(0.3)
        for layer in group.node.volume.materialization.index.layers[::2]:
            flip(layer.path, group.chance)

        found = await group.scrub()

        assert {damage.kind for damage in found.damages if damage.repaired} == {"page", "index"}
        assert not found.needs_rebuild
        await group.assert_whole()


async def test_lost_files_are_replaced(tmp_path: Path) -> None:
    async with grouped(tmp_path, 20) as group:
        pages = group.node.segment.layout.pages
        for path in [*pages.glob("*/*.images"), *pages.glob("*/*.layer")]:
            path.unlink()

        assert (await group.scrub()).unrepaired == []
        await group.assert_whole()


@pytest.mark.parametrize("seed", seeds(1, long=8))
async def test_what_reads_and_garbage_collection_find_is_repaired(
    tmp_path: Path, seed: int
) -> None:
    async with grouped(tmp_path, seed, horizons=(6, 6, 6)) as group:
        group.damage_records(0.5)
        await group.node.collect_garbage(group.history.wal.end)
        assert group.node.volume.materialization.collector.refused
        wrong, damaged = group.faults()
        assert (wrong, bool(damaged)) == ([], True)

        await group.repair_suspects()

        assert group.faults() == ([], [])


async def test_refusals_are_found_again_after_a_restart(tmp_path: Path) -> None:
    async with grouped(tmp_path, 21, horizons=(6, 6, 6)) as group:
        group.damage_records(0.5)
        await group.node.collect_garbage(group.history.wal.end)
        await group.node.restart()

        assert (await group.scrub()).unrepaired == []
        await group.assert_whole()


async def test_without_peers_it_waits_and_makes_nothing_worse(tmp_path: Path) -> None:
    async with grouped(tmp_path, 22) as group:
        group.damage_records(0.1)
        _, before = group.faults()

        found = await scrub(group.node.address, [f"127.0.0.1:{free_ports(1)[0]}"])

        assert "no peer supplies it" in found.unrepaired[0].why_not
        assert not found.needs_rebuild
        wrong, damaged = group.faults()
        assert (wrong, Counter(damaged) - Counter(before)) == ([], {})
        await group.assert_whole()


async def test_a_point_that_no_peer_keeps_stays_refused(tmp_path: Path) -> None:
    async with grouped(tmp_path, 23, peers_pin=False) as group:
        group.damage_records(1)

        found = await group.scrub()

        assert "has pinned it" in found.unrepaired[0].why_not
        assert group.faults()[0] == []
        assert wrong_pages(group.node.volume, group.history.states[-1]) == ([], [])
        assert await group.node.offline_check() == []


@pytest.mark.parametrize("peers_detached", [False, True])
async def test_a_branch_reads_a_damaged_page_from_its_base(
    tmp_path: Path, *, peers_detached: bool
) -> None:
    async with grouped(tmp_path, 27, horizons=(0, 0, 0)) as group:
        state, node = group.history.states[5], group.node
        for each in node, *group.peers:
            await each.branch(BRANCH, state.lsn)
            if peers_detached and each is not node:
                assert await copy_parent_pages(each.volumes.opened(BRANCH), each.volume, 1 << 40)
                await each.volume.unpin_branch_point(BRANCH)
            await each.collect_garbage(group.history.wal.end)
        group.damage_records(0.5)

        assert (await group.scrub()).unrepaired == []
        assert bool(node.branches[BRANCH].shared.page_suspects) == peers_detached
        while node.branches[BRANCH].shared.page_suspects:
            assert (await group.scrub(BRANCH, suspects_only=True)).unrepaired == []

        assert wrong_pages(node.volumes.opened(BRANCH), state) == ([], [])
        assert (await group.scrub(BRANCH)).damages == []
        assert (await group.scrub()).damages == []
        assert await node.offline_check() == []


async def test_a_branch_whose_pin_is_lost_needs_a_rebuild(tmp_path: Path) -> None:
    async with grouped(tmp_path, 27, horizons=(0, 0, 0)) as group:
        node = group.node
        await node.branch(BRANCH, group.history.states[5].lsn)
        await node.volume.unpin_branch_point(BRANCH)
        await node.collect_garbage(group.history.wal.end)
        assert (await group.scrub(BRANCH)).needs_rebuild

        await node.restart()
        branch = node.volumes.opened(BRANCH)
        await until_async(lambda: bool(branch.damage))
        assert (await group.scrub(BRANCH)).needs_rebuild


@pytest.mark.parametrize("durable", [False, True])
@pytest.mark.parametrize("write", [1, pytest.param(2, marks=pytest.mark.long)])
async def test_a_crash_in_a_repair_loses_nothing(
    tmp_path: Path, write: int, *, durable: bool
) -> None:
    """The first write raises the lowest LSN to the peers'; the second stores the images."""
    async with grouped(tmp_path, 28, horizons=(6, 11, 11)) as group:
        group.damage_records(1)
        _, damaged = group.faults()
        volume = group.node.volume
        async with aclosing(PeerPages(volume, [x.address for x in group.peers])) as peers:
            repair = PageRepair(volume, peers)
            async with volume.materialization.compaction.exclusive:
                for task in volume.materialization.tasks:
                    task.cancel()
            die_at_write(volume.materialization.index, write, durable=durable)
            with pytest.raises(Killed):
                await repair.run(sorted({*damaged}))
        await group.node.restart()

        assert group.faults()[0] == []
        assert (await group.scrub()).unrepaired == []
        await group.assert_whole()


async def _store_wrong_page(node: Node, page: PageKey) -> None:
    """As wrong redo would: with a good checksum."""
    index = node.volume.materialization.index
    await index.store([image_row(page_key(page), index.indexed, b"?" * PAGE_BYTES, ENGINE.pages)])
    index.suspects.discard()
    node.volume.materialization.materializer.forget_pages()


async def test_two_outvote_the_third(tmp_path: Path) -> None:
    async with grouped(tmp_path, 24) as group:
        last = group.history.states[-1]
        existing = [x for x, content in last.pages.items() if content]
        pages = sorted(group.chance.sample(existing, 3))
        for page in pages:
            await _store_wrong_page(group.node, page)
        first, second = group.peers

        right = await scrub(first.address, [group.node.address, second.address])
        tied = await scrub(group.node.address, [first.address])
        assert sorted(wrong_pages(group.node.volume, last)[0]) == pages
        outvoted = await group.scrub()

        assert right.damages == []
        assert "too few nodes" in tied.unrepaired[0].why_not
        assert all(x.repaired and "outvoted" in x.what for x in outvoted.damages)
        await group.assert_whole()


async def test_a_snapshots_pages_are_compared_with_its_parent_and_not_again(tmp_path: Path) -> None:
    async with grouped(tmp_path, 24, horizons=(0, 0, 0)) as group:
        state, last = group.history.states[5], group.history.states[-1]
        for node in group.node, *group.peers:
            await node.branch(BRANCH, state.lsn)
            await node.collect_garbage(last.lsn)
        page = min(x for x, then in state.pages.items() if then and then != last.pages.get(x))
        wrong = image_row(page_key(page), state.lsn, b"?" * PAGE_BYTES, ENGINE.pages)
        await group.node.volume.materialization.index.store([wrong])
        branch = group.node.volumes.opened(BRANCH)
        assert wrong_pages(branch, state)[0] == [page]
        assert wrong_pages(group.node.volume, last)[0] == []

        assert (await group.scrub()).unrepaired == []
        assert wrong_pages(branch, state) == ([], [])
        assert (await group.scrub(BRANCH)).damages == []
        assert branch.compared_pages == 0
        await scrub(group.node.address, [], BRANCH)  # no peer is known to share its base
        assert branch.compared_pages == sum(state.sizes.values())


async def test_a_page_that_a_copy_left_out_is_repaired(tmp_path: Path) -> None:
    async with grouped(tmp_path, 24) as group:
        last, index = group.history.states[-1], group.node.volume.materialization.index
        page = min(x for x, content in last.pages.items() if content)
        await index.store([refusal_row(page_key(page), index.indexed, Refusal.UNKNOWN_RECORD, 0)])
        assert wrong_pages(group.node.volume, last) == ([page], [])

        assert [x.repaired for x in (await group.scrub()).damages] == [True]
        assert wrong_pages(group.node.volume, last) == ([], [])


def _flip_in_key(name: str, at: int) -> Callable[..., None]:
    def damage(transaction, tables) -> None:
        cursor = transaction.cursor(getattr(tables, name))
        assert cursor.last()
        key, value = cursor.item()
        cursor.delete()
        cursor.put(key[:at] + bytes([key[at] ^ 16]) + key[at + 1 :], value)

    return damage


def _flip_in_value(name: str, at: int) -> Callable[..., None]:
    def damage(transaction, tables) -> None:
        cursor = transaction.cursor(getattr(tables, name))
        for key, value in list(cursor):
            cursor.put(key, value[:at] + bytes([value[at] ^ 16]) + value[at + 1 :])

    return damage


@pytest.mark.parametrize(
    "damage",
    [
        _flip_in_key("images", 16),
        _flip_in_value("images", 3),
        pytest.param(_flip_in_value("images", 9), marks=pytest.mark.long),
        _flip_in_value("sizes", 3),
        pytest.param(_flip_in_value("layers", 6), marks=pytest.mark.long),
        pytest.param(_flip_in_value("branch_points", 6), marks=pytest.mark.long),
    ],
)
async def test_damage_to_lmdb_needs_a_rebuild(tmp_path: Path, damage: Callable[..., None]) -> None:
    async with grouped(tmp_path, 25) as group:
        await group.node.volume.materialization.index.change(damage)
        assert (await group.scrub()).needs_rebuild


async def test_a_damaged_marker_needs_a_rebuild(tmp_path: Path) -> None:
    async with grouped(tmp_path, 26, horizons=(0, 0, 0)) as group:
        flip(group.node.segment.layout.pages / "imports.seal", group.chance)
        assert (await group.scrub()).needs_rebuild
        await group.node.volumes.close()
        assert (await group.scrub()).needs_rebuild


@pytest.mark.parametrize(
    ("own", "answers", "expected"),
    [
        ("x", "", []),
        ("x", "x", []),
        ("x", "y", None),
        ("x", "yx", []),
        ("x", "yy", ["0", "1"]),
        ("x", "yz", None),
        ("x", "yyx", None),
        ("x", "yxyzy", ["0", "2", "4"]),
        (None, "", []),
        (None, "y", []),
        (None, "yy", ["0", "1"]),
    ],
)
def test_the_vote(own: str | None, answers: str, expected: list[str] | None) -> None:
    assert outvoting(own, {str(n): answer for n, answer in enumerate(answers)}) == expected
