"""Starts a node on what a crash has left, and compares it with what it had acknowledged."""

import os
from collections import Counter

from boreal.errors import BelowLogStart, NotMaterializable
from boreal.types import PageKey
from tests.support.storage_node.copy_kit import Node, append_wal
from tests.support.storage_node.crash.notes import Acknowledged
from tests.support.waiting import TIMEOUT_S, until_async


def write_files(directory, files):
    """Make a directory of what `disk_model.after_crash` has returned."""
    written = {}
    for name, file in files.items():
        path = directory / name
        if file is None:
            path.mkdir()
        elif file in written:
            path.hardlink_to(written[file])
        else:
            path.write_bytes(file.data)
            os.truncate(path, file.size_bytes)
            written[file] = path


async def check_node(directory, keys, peer, references, acknowledged):
    """Check each volume, parents first. Returns how many pages were served and refused.

    A volume that was not acknowledged may be missing, but what there is of it must be right.
    """
    pages = Counter()
    async with Node(directory, keys) as node:
        assert node.log.broken == {}
        assert node.log.names >= acknowledged.keys(), "a volume is lost"
        for reference in references:
            if (volume := reference.volume) in node.log.names:
                expected = acknowledged.get(volume, Acknowledged(volume=volume))
                if node.segment(volume).joining and volume not in acknowledged:
                    await _finish_rebuild(node, peer, reference)
                _check_log(node.segment(volume), reference, expected)
                pages += await _check_pages(node, reference, expected)
    return pages


async def _finish_rebuild(node, peer, reference):
    _append_to(node.segment(reference.volume), reference, reference.states[-1].lsn)
    await node.copy(reference.volume, peer)
    node.rejoin(reference.volume)


def _append_to(segment, reference, end):
    append_wal(segment, segment.state.scl, reference.wal_between(segment.state.scl, end), end)


def _check_log(segment, reference, expected):
    assert not segment.joining, "a finished rebuild is lost"
    assert segment.state.promised >= expected.epoch, "a fence is lost"
    assert segment.state.scl >= expected.wal_end, "acknowledged WAL is lost"
    if expected.wal_end:
        assert segment.state.start <= max(expected.gc_horizon, reference.start), "WAL is deleted"
    if expected.bundle:
        (file,) = segment.bundles.manifest(0).files
        assert segment.bundles.read(file.sha256) == expected.bundle

    # As the next writer would: truncate abandoned WAL, and append up to the next state.
    segment.adopt(reference.lineage.last.epoch, reference.lineage)
    later = (state.lsn for state in reference.states if state.lsn > segment.state.scl)
    _append_to(segment, reference, next(later, segment.state.scl))
    start, end = segment.state.start, segment.state.scl
    is_equal = segment.reader.read(start, end) == reference.wal_between(start, end)
    assert is_equal, "the WAL differs"  # pytest would take long to describe the difference


async def _check_pages(node, reference, expected):
    """Only unpinned states below the GC horizon may be refused, and pages that have no redo."""
    volume, pages = node.pages.opened(reference.volume), Counter()
    if volume.base is not None:
        await until_async(lambda: volume.started or volume.damage, "the branch's pages")
    if not volume.started:
        assert not expected.has_pages, f"the pages are lost. {volume.damage}"
        assert volume.base is None, volume.damage
        return pages
    assert set(expected.pins) <= set(volume.points.values()), "a reader's pin is lost"
    if base := volume.base:
        assert node.pages.opened(base.volume).points.get(reference.volume) == base.lsn
    states = [state for state in reference.states if state.lsn <= volume.shared.scl]
    for state in states:
        try:
            await volume.wait_for(state.lsn, reference.lineage.last.epoch, TIMEOUT_S)
        except BelowLogStart:
            is_given_up = state.lsn < expected.gc_horizon or not expected.has_pages
            if not is_given_up or state.lsn in expected.pins or state is states[-1]:
                raise
        else:
            pages.update(_compare(volume, state))
    return pages


def _compare(volume, state):
    """Compare each page with the state's, and yield whether it was served or refused."""
    assert volume.relations(state.lsn) == state.sizes
    for fork, size in state.sizes.items():
        for block, page in enumerate(_read(volume, fork, range(size), state.lsn)):
            is_equal = page == state.page(PageKey(fork, block))
            assert is_equal, f"block {block} of {fork} differs at {state.lsn}"
            yield "refused" if page is None else "served"


def _read(volume, fork, blocks, lsn):
    """The pages of these blocks, with None for each that is refused."""
    try:
        return volume.pages(fork, blocks, lsn) if blocks else []
    except NotMaterializable:
        if len(blocks) == 1:
            return [None]
        return [_read(volume, fork, [block], lsn)[0] for block in blocks]
