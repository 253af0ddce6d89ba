"""Goal: a copy from peers serves all that they do, in as little space, whatever interrupts it.

Method: real segments and page services in this process, over random histories with truncations,
drops, copied databases and pages beyond redo. Every page is compared with the history's model.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import signal
from contextlib import AsyncExitStack, closing, suppress
from copy import deepcopy
from itertools import count
from types import SimpleNamespace

import pytest

from boreal import engines
from boreal.errors import (
    BelowLogStart,
    CorruptData,
    MalformedRequest,
    NotIndexedYet,
    RedoFailed,
    UnknownOutcome,
    UnknownVolume,
    Unreachable,
)
from boreal.rpc.edge import calling, fork_to_wire, open_channel, volume_ref
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.types import PAGE_BYTES, Fork, PageKey, RelationFork, VolumeId
from storage_node.check.node import check_volume
from storage_node.index.imported_pages import PageStore
from storage_node.log.page_copy import copy_pages
from storage_node.log.state_file import Base, VolumeMetadata
from storage_node.log.volumes import Volumes
from storage_node.pages import peer_copy
from storage_node.pages import process as page_process
from storage_node.pages.copying import copy_parent_pages
from storage_node.pages.reads import read_runs
from tests.support.ports import free_ports
from tests.support.storage_node.copy_kit import Node, append_wal
from tests.support.storage_node.history import History
from tests.support.storage_node.history_kit import RETAIN_BYTES, history_store
from tests.support.storage_node.page_volume_kit import EPOCH, storage_config
from tests.support.storage_node.segment_kit import new_keys
from tests.support.waiting import TIMEOUT_S, until_async

PARENT, SNAPSHOT, CLONE, TWIG = map(VolumeId, ("parent", "snapshot", "clone", "twig"))
COLLECTED_BYTES = RETAIN_BYTES + 64 * 1024
"""So much WAL below the GC horizon starts a garbage collection."""
BATCH_PAGES = 8

long = pytest.mark.long


@pytest.fixture
async def new_node(tmp_path, monkeypatch):
    monkeypatch.setitem(engines.MODULES, "history", "tests.support.storage_node.copy_kit")
    monkeypatch.setattr(peer_copy, "BATCH_BYTES", BATCH_PAGES * PAGE_BYTES)
    numbers = count()

    async def new(*, encrypted=False):
        directory = tmp_path / f"sn-{next(numbers)}"
        directory.mkdir()
        keys = new_keys(directory) if encrypted else None
        return await nodes.enter_async_context(Node(directory, keys))

    async with AsyncExitStack() as nodes:
        yield new


def grow(history, log_bytes):
    """Add so much WAL, and return the state after it."""
    end = history.wal.end + log_bytes
    while history.wal.end < end:
        history.step()
    history.remember()
    return history.states[-1]


def fork_off(history):
    """A history with the same past and another future."""
    other = deepcopy(history)
    other.random = random.Random(history.random.random())
    return other


def damages(node, volume):
    silent = SimpleNamespace(found=lambda _: None, advanced=lambda _: None)
    found = check_volume(node.config.volume(volume), silent).damages
    return [each for each in found if "has timeline" not in each.what]  # a history has only one


async def family_on(node, seed):
    """A collected parent with a reader, a snapshot and a collected clone with a branch.

    Returns the histories, and the states that each volume must serve.
    """
    parent = History(seed)
    node.create(PARENT, parent)
    at_reader = grow(parent, 40_000)
    await node.append(PARENT, parent)
    await node.pages.opened(PARENT).pin_reader_point("db-2", at_reader.lsn)
    at_snapshot = grow(parent, 40_000)
    await node.append(PARENT, parent)
    await node.branch(PARENT, SNAPSHOT)
    histories = {PARENT: parent, SNAPSHOT: fork_off(parent)}
    grow(parent, 20_000)
    await node.append(PARENT, parent)
    await node.branch(PARENT, CLONE)
    clone = histories[CLONE] = fork_off(parent)
    at_twig = grow(clone, 20_000)
    await node.append(CLONE, clone)
    await node.branch(CLONE, TWIG)
    histories[TWIG] = fork_off(clone)
    states = {PARENT: [at_reader], SNAPSHOT: [at_snapshot], CLONE: [], TWIG: [at_twig]}
    for volume in (PARENT, CLONE):
        states[volume] += grow(histories[volume], COLLECTED_BYTES), grow(histories[volume], 9000)
        await node.append(volume, histories[volume])
        await node.collect(volume, states[volume][-2].lsn)
    return histories, states


async def assert_serves(node, states):
    for volume, of_volume in states.items():
        for state in of_volume:
            assert await node.wrong(volume, state) == [], (volume, state.lsn)


@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=long) for n in range(2, 5))])
@pytest.mark.parametrize("parent_gone", [False, True])
async def test_a_family_survives_one_replacement_after_another(new_node, seed, parent_gone):
    source = await new_node()
    histories, states = await family_on(source, seed)
    if parent_gone:
        del states[PARENT]
    for turn in range(2):
        copy = await new_node(encrypted=(seed + turn) % 2)
        await copy.replace(source, list(states))
        await assert_serves(copy, states)
        bases = {volume: copy.segment(volume).metadata.base for volume in states}
        assert bases[TWIG] == source.segment(TWIG).metadata.base
        if parent_gone:
            assert bases[CLONE] == Base(SNAPSHOT, states[SNAPSHOT][0].lsn, foreign=True)
        else:
            assert bases == {volume: source.segment(volume).metadata.base for volume in states}
            assert copy.stored_pages(SNAPSHOT) == 0
        assert copy.stored_pages(TWIG) == 0
        await source.stop()
        # The copy goes on, collects garbage and restarts like any other volume.
        for volume in states.keys() & {PARENT, CLONE}:
            history = histories[volume]
            states[volume][-2:] = grow(history, COLLECTED_BYTES), grow(history, 9000)
            await copy.append(volume, history)
            await copy.collect(volume, states[volume][-2].lsn)
        await copy.stop()
        assert [damages(copy, volume) for volume in states] == [[]] * len(states)
        source = await copy.start()
        await assert_serves(copy, states)


async def test_a_branch_on_a_sibling_stores_what_differs_and_can_be_detached(new_node):
    """The base is ahead of the branch, as when the branch alone is rebuilt."""
    source, copy, history = await new_node(), await new_node(), History(3)
    source.create(PARENT, history)
    early = grow(history, 100_000)
    await source.append(PARENT, history)
    await source.branch(PARENT, CLONE)
    clone = fork_off(history)
    late = grow(history, 1000)
    await source.append(PARENT, history)
    await source.branch(PARENT, SNAPSHOT)
    await copy.replace(source, [SNAPSHOT, CLONE])
    assert copy.segment(CLONE).metadata.base == Base(SNAPSHOT, late.lsn, foreign=True)
    assert 0 < copy.stored_pages(CLONE) < copy.stored_pages(SNAPSHOT) / 4
    assert (
        source.sent_bytes <= (copy.stored_pages(SNAPSHOT) + copy.stored_pages(CLONE)) * PAGE_BYTES
    )
    states = {CLONE: [early, grow(clone, 50_000)]}
    await copy.append(CLONE, clone)
    await assert_serves(copy, states)

    assert await copy_parent_pages(copy.pages.opened(CLONE), copy.pages.opened(SNAPSHOT), 1 << 40)
    copy.segment(CLONE).set_base(None)
    shutil.rmtree(copy.log.discard(SNAPSHOT))
    await copy.stop()
    assert damages(copy, CLONE) == []
    await assert_serves(await copy.start(), states)


async def with_reader(new_node, how_many):
    """Nodes with the same volume, which has a reader's point below its GC horizon."""
    history = History(5)
    states = [grow(history, 60_000), grow(history, 30_000)]
    nodes = [await new_node() for _ in range(how_many)]
    for node in nodes:
        node.create(PARENT, history)
        await node.append(PARENT, history)
        await node.pages.opened(PARENT).pin_reader_point("db-2", states[0].lsn)
        node.segment(PARENT).shared.gc_horizon = states[1].lsn
    return nodes, history, states


async def copy_until(copy, source, fetches):
    """Begin a copy, and return its task once the source withholds all but so many answers."""
    left, withheld = fetches, asyncio.Event()

    async def before_fetch():
        nonlocal left
        left -= 1
        if left < 0:
            withheld.set()
            await asyncio.Event().wait()

    source.before_fetch = before_fetch
    task = asyncio.create_task(copy.copy(PARENT, source))
    await until_async(lambda: withheld.is_set() or task.done())
    source.before_fetch = lambda: asyncio.sleep(0)
    return task


async def interrupt(task):
    task.cancel()
    await asyncio.wait([task])


async def test_a_copy_resumes_after_restarts_and_with_another_source(new_node):
    (first, second), _, states = await with_reader(new_node, 2)
    copy = await new_node()
    await copy.begin_copy(PARENT, first, second)
    shared, progress = copy.segment(PARENT).shared, [0]
    while not (task := await copy_until(copy, (first, second)[len(progress) % 2], 9)).done():
        await interrupt(task)
        await copy.stop()
        assert damages(copy, PARENT) == []
        progress.append(shared.copied_bytes)
        await copy.start()
    assert await task == states[1].lsn
    assert len(progress) > 2
    assert sorted(set(progress)) == progress
    assert shared.copied_bytes == shared.copy_total_bytes > progress[-1]
    copy.rejoin(PARENT)
    await assert_serves(copy, {PARENT: states})


async def test_the_peers_keep_the_copied_points_and_take_over(new_node):
    (first, second), history, states = await with_reader(new_node, 2)
    copy = await new_node()
    await copy.begin_copy(PARENT, first, second)

    async def refuse():
        raise CorruptData("a bit has flipped")

    first.before_fetch = second.before_fetch = refuse
    with pytest.raises(Unreachable, match="a bit has flipped"):
        await copy.copy(PARENT, first, second)
    await first.stop()
    second.before_fetch = lambda: asyncio.sleep(0)
    horizon = grow(history, COLLECTED_BYTES)
    await second.append(PARENT, history)
    await second.pages.opened(PARENT).pin_reader_point("db-2", horizon.lsn)  # it started over
    await second.pages.opened(PARENT).pin_reader_point("db-3", horizon.lsn)
    await second.collect(PARENT, horizon.lsn)
    assert second.pages.opened(PARENT).gauges.lowest > states[1].lsn

    await copy.copy(PARENT, first, second)
    copy.rejoin(PARENT)
    await assert_serves(copy, {PARENT: states[1:]})
    assert set(second.pages.opened(PARENT).points) == {"reader/db-2", "reader/db-3"}
    assert copy.pages.opened(PARENT).points == second.pages.opened(PARENT).points


async def test_a_page_whose_redo_fails_on_one_peer_comes_from_another(new_node, monkeypatch):
    sources, _, states = await with_reader(new_node, 2)
    volumes = [each.pages.opened(PARENT) for each in sources]

    async def failing(volume, fork, blocks, lsn):
        """On one peer for the even blocks, on the other for the odd ones."""
        if any(block % 2 == volumes.index(volume) for block in blocks):
            raise RedoFailed("the record does not fit the page", lsn=lsn)
        return await read_runs(volume, fork, blocks, lsn)

    monkeypatch.setattr("storage_node.pages.copying.read_runs", failing)
    copy = await new_node()
    await copy.begin_copy(PARENT, *sources)
    await copy.copy(PARENT, *sources)
    copy.rejoin(PARENT)
    await assert_serves(copy, {PARENT: states})


async def test_a_branch_that_waits_for_its_parent_can_be_discarded_with_it(new_node):
    node, history = await new_node(), History(5)
    node.create(PARENT, history)
    grow(history, 1000)
    await node.append(PARENT, history)
    await node.branch(PARENT, CLONE)
    await node.stop()
    node.segment(PARENT).shared.scl = history.import_lsn
    await node.start()
    await asyncio.sleep(0)
    assert not node.pages.opened(CLONE).started
    node.log.discard(CLONE)
    node.log.discard(PARENT)
    with pytest.raises(UnknownVolume):
        await node.pages.current(PARENT)  # a request closes the parent before the branch
    await asyncio.sleep(0)
    await node.stop()  # it raises what has ended the page process


async def test_only_the_pages_that_changed_are_compared(new_node):
    source, copy, history = await new_node(), await new_node(), History(7)
    source.create(PARENT, history)
    states = [grow(history, 30_000), *(grow(history, 100) for _ in range(5))]
    await source.append(PARENT, history)
    for number, state in enumerate(states):
        await source.pages.opened(PARENT).pin_reader_point(f"db-{number}", state.lsn)
    source.segment(PARENT).shared.gc_horizon = states[-1].lsn
    await copy.replace(source, [PARENT])
    await assert_serves(copy, {PARENT: states})
    assert source.asked < 1.5 * sum(states[0].sizes.values())


async def test_a_copy_resumes_after_kill_9_of_either_side(tmp_path):
    """Real page processes; 64 MiB of numbered pages."""
    fork, history = RelationFork(1663, 5, 7, Fork.MAIN), History(1)
    history.imported = {fork: b"".join(n.to_bytes(4) * (PAGE_BYTES // 4) for n in range(8192))}
    configs = [storage_config(tmp_path / name, *free_ports(2)) for name in ("source", "copy")]
    theirs, own = map(Volumes, configs)
    metadata = VolumeMetadata(system_identifier=4711, start=history.start)
    origin = theirs.create(PARENT, EPOCH, metadata)
    history_store(origin, history).close()
    own.begin_rebuild(PARENT, metadata, origin.state)
    segment, sources = dict(own)[PARENT], [configs[0].address(configs[0].pages_port)]
    for each in (origin, segment):
        append_wal(each, history.start, history.wal.data, history.wal.end)

    async def copied():
        with suppress(Unreachable, UnknownOutcome, NotIndexedYet):
            return await copy_pages(configs[1], own, PARENT, segment, sources, ())

    processes, seen = [page_process.start(config) for config in configs], [0]
    copying = asyncio.create_task(until_async(copied, "the copy"))

    def moved():
        now = segment.shared.copied_bytes
        assert now >= seen[-1]
        return now if now > seen[-1] or copying.done() else None

    try:
        for victim in (1, 0):
            seen.append(await until_async(moved, "progress"))
            os.kill(processes[victim].pid, signal.SIGKILL)
            processes[victim].stop()
            processes[victim] = page_process.start(configs[victim])
        await until_async(lambda: moved() and copying.done(), "the end")
        assert await copying == history.import_lsn
    finally:
        await interrupt(copying)
        for process in processes:
            process.stop()
        theirs.close()
        own.close()
    with closing(PageStore(segment.layout.pages, engines.lookup().pages)) as store:
        pages = [store.page(PageKey(fork, block)) for block in range(8192)]
    assert b"".join(pages) == history.imported[fork]


async def expire_copy_pins(node):
    pages = node.pages.opened(PARENT)
    for holder in {name.split("/")[1] for name in pages.points if name.startswith("copy/")}:
        await pages.pin_for_copy(holder, [])


@pytest.mark.parametrize("lost", ["a reader's", "the last"])
async def test_a_point_that_the_peers_lost(new_node, lost):
    (source,), history, states = await with_reader(new_node, 1)
    pages, copy = source.pages.opened(PARENT), await new_node()
    states.append(grow(history, 30_000))
    await source.append(PARENT, history)
    await pages.pin_reader_point("db-3", states[1].lsn)
    source.segment(PARENT).shared.gc_horizon = states[2].lsn
    await copy.begin_copy(PARENT, source)
    shared = copy.segment(PARENT).shared
    while 3 * shared.copied_bytes <= shared.copy_total_bytes:  # until it is amid the second point
        await interrupt(await copy_until(copy, source, 6))
    await expire_copy_pins(source)
    horizon = grow(history, COLLECTED_BYTES)
    await source.append(PARENT, history)
    await pages.pin_reader_point("db-3", horizon.lsn if lost == "the last" else states[2].lsn)
    await source.collect(PARENT, horizon.lsn)
    if lost == "the last":
        with pytest.raises(BelowLogStart, match="are gone"):
            await copy.copy(PARENT, source)
        return
    await copy.copy(PARENT, source)
    copy.rejoin(PARENT)
    await assert_serves(copy, {PARENT: states[::2]})
    with pytest.raises(BelowLogStart):
        await copy.wrong(PARENT, states[1])


async def test_a_copy_ends_with_its_volume_and_a_damaged_plan_is_refused(new_node):
    (source,), _, _ = await with_reader(new_node, 1)
    copy = await new_node()
    await copy.begin_copy(PARENT, source)
    task = await copy_until(copy, source, 4)
    rest = copy.log.discard(PARENT)
    await copy.pages.wake()
    with pytest.raises(UnknownVolume):
        await task
    shutil.rmtree(rest)

    await copy.begin_copy(PARENT, source)
    await interrupt(await copy_until(copy, source, 4))
    plan = copy.config.volume(PARENT).pages / "copy.plan"
    plan.write_bytes(plan.read_bytes().replace(b"lsn", b"LSN"))
    with pytest.raises(CorruptData, match="checksum"):
        await copy.copy(PARENT, source)


async def test_bad_requests_are_refused(new_node):
    node, history = await new_node(), History(1)
    node.create(PARENT, history)
    await node.append(PARENT, history)
    ref, (fork, blocks) = volume_ref(PARENT, EPOCH), next(iter(history.sizes.items()))

    async def fetch(pages, digests=b""):
        ranges = [storage_pb2.PageRange(fork=fork_to_wire(fork), count=pages)]
        request = storage_pb2.FetchPagesRequest(
            volume=ref, lsn=history.import_lsn, ranges=ranges, digests=digests
        )
        return [each async for each in stub.FetchPages(request, timeout=TIMEOUT_S)]

    async with open_channel(node.address) as channel:
        stub = storage_pb2_grpc.StoragePagesStub(channel)
        for call, why in (
            (lambda: fetch(blocks + 1), "ends before block"),
            (lambda: fetch(1, b"short"), "needs a digest"),
            (lambda: stub.PinCopy(storage_pb2.PinCopyRequest(volume=ref, holder="a/b")), "slash"),
            (lambda: stub.PlanCopy(storage_pb2.PlanCopyRequest(volume=ref)), "not being rebuilt"),
        ):
            with pytest.raises(MalformedRequest, match=why), calling("sn-1", "a call"):
                await call()
