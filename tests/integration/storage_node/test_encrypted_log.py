"""Goal: the WAL of an encrypted volume is kept as that of a plain one is, through stops of any
kind, and nothing of it can be read, altered, moved or mixed on the disk.

Method: real segments with a WAL the engine wrote. A crash is what lies on the disk at some moment:
the files are copied, and of the last sync's writes some are taken back or torn.
"""

from __future__ import annotations

import random
import shutil
import threading
from pathlib import Path

import pytest

from boreal.engines.postgres.engine import ENGINE
from boreal.errors import CorruptData, CorruptWal, VolumeLocked
from boreal.quorum import Lineage
from boreal.security.encryption import Keys
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Epoch, Lsn
from storage_node.config import VolumeLayout
from storage_node.log.encrypted_file import (
    ENCRYPTED_PAGE_BYTES,
    PAGES_AT,
    TAIL_SLOT_BYTES,
    TAILS_AT,
    offset_of,
)
from storage_node.log.segment import Segment
from storage_node.log.volume_log import VolumeLog
from tests.support.storage_node.segment_kit import (
    Wal,
    append,
    change,
    engine_wal,
    log_file,
    new_keys,
    new_segment,
    reopened,
)

SALT_AND_NUMBER = slice(0, 24)


@pytest.fixture(scope="module")
def wal() -> Wal:
    return engine_wal()


@pytest.fixture
def segment(tmp_path: Path, wal: Wal) -> Segment:
    return new_segment(tmp_path, wal.start, new_keys(tmp_path))


def assert_serves(segment: Segment, wal: Wal, end: int) -> None:
    assert segment.state.scl == end
    for at in range(wal.start, end, 1 << 20):
        upto = Lsn(min(at + (1 << 20), end))
        assert segment.reader.read(Lsn(at), upto) == wal.at(at, upto)


@pytest.mark.parametrize("encrypted", [False, True])
def test_a_file_takes_space_only_as_it_is_written(tmp_path: Path, wal: Wal, encrypted) -> None:
    segment = new_segment(tmp_path, wal.start, *([new_keys(tmp_path)] if encrypted else []))
    end = Lsn(wal.start + 3 * PAGE_BYTES)
    segment.stage(Epoch(1), wal.start, wal.at(wal.start, end), wal.start)
    segment.flush()
    assert_serves(reopened(segment), wal, end)
    status = log_file(segment, wal.start).stat()
    assert status.st_size >= WAL_SEGMENT_BYTES
    assert status.st_blocks * 512 < WAL_SEGMENT_BYTES // 16


def crashed(segment: Segment, home: Path) -> Path:
    """The disk as it is now, to be changed and opened."""
    shutil.rmtree(home, ignore_errors=True)
    shutil.copytree(segment.layout.root, home / "vol-1")
    return home / "vol-1"


def opened(segment: Segment, root: Path) -> Segment:
    return Segment(VolumeLayout(root=root, keys=segment.layout.keys))


def test_appends_of_any_size_are_kept_and_nothing_of_them_shows(segment: Segment, wal: Wal) -> None:
    sizes = random.Random(1)
    for epoch, end in ((1, wal.switch), (2, wal.end)):
        while (at := segment.state.scl) < end:
            size = sizes.choice((1, 8, 700, 8192, 8193, 300_000, 1 << 20))
            segment.stage(epoch, at, wal.at(at, min(end, at + size)), at)
            segment.flush()
        segment.adopt(wal.second.last.epoch, wal.second)
    assert_serves(segment, wal, wal.end)
    again = reopened(segment)
    assert_serves(again, wal, wal.end)
    stored = b"".join(path.read_bytes() for path in segment.layout.log.iterdir())
    pieces = [wal.at(at, at + 16) for at in range(wal.start + 1000, wal.end - 16, 50_000)]
    assert not [piece for piece in pieces if len(set(piece)) > 8 and piece in stored]


def test_several_appends_before_a_sync_count_together_or_not(
    segment: Segment, wal: Wal, tmp_path: Path
) -> None:
    near = wal.start + WAL_SEGMENT_BYTES - 10_000
    append(segment, wal, near)
    for at in range(near, near + 30_000, 3000):  # into the next file
        segment.stage(1, at, wal.at(at, at + 3000), at)
    assert opened(segment, crashed(segment, tmp_path / "crashed")).state.scl == near
    segment.flush()
    assert_serves(reopened(segment), wal, near + 30_000)


@pytest.mark.parametrize("size", [100, 20_000])
def test_a_stop_in_the_middle_of_an_append_leaves_the_one_before(
    segment: Segment, wal: Wal, tmp_path: Path, size: int
) -> None:
    """The disk takes the blocks of one sync in any order, and of the last one a part."""
    before_end = wal.start + 50_000
    append(segment, wal, before_end)
    before = log_file(segment, before_end).read_bytes()
    append(segment, wal, before_end + size)
    after = log_file(segment, before_end).read_bytes()
    blocks = [
        at for at in range(0, len(after), 512) if before[at : at + 512] != after[at : at + 512]
    ]
    assert len(blocks) > 1
    for lost in (blocks, blocks[:1], blocks[-1:], blocks[len(blocks) // 2 :], blocks[::2]):
        root = crashed(segment, tmp_path / "crashed")
        for at in lost:
            change(root / "log" / log_file(segment, before_end).name, at, before[at : at + 512])
        found = opened(segment, root)
        assert_serves(found, wal, before_end)
        append(found, wal, wal.start + 100_000, step=7000)  # it is written again
        assert_serves(found, wal, wal.start + 100_000)
        found.close()


def test_no_nonce_is_used_for_two_contents(segment: Segment, wal: Wal) -> None:
    """Whatever was on the disk at any moment: cut, written again, withdrawn by a crash."""
    seen: dict[bytes, bytes] = {}

    def look(log: Segment) -> None:
        data = log_file(log, wal.start).read_bytes()
        places = [offset_of(number) for number in range(16)]
        blocks = [data[at : at + ENCRYPTED_PAGE_BYTES] for at in places]
        tails = (TAILS_AT, TAILS_AT + TAIL_SLOT_BYTES)
        blocks += [data[at + 16 : at + TAIL_SLOT_BYTES] for at in tails]
        for block in blocks:
            if any(block[SALT_AND_NUMBER]):
                # A shorter tail leaves the end of a longer one behind it.
                assert seen.setdefault(block[SALT_AND_NUMBER], block[24:40]) == block[24:40]

    chance = random.Random(2)
    epoch = 1
    log = segment
    for _ in range(150):
        at = log.state.scl
        step = chance.choice(("append", "append", "append", "cut", "crash"))
        if step == "append" and at < wal.start + 100_000:
            size = chance.choice((1, 900, 9000))
            log.stage(epoch, at, wal.at(at, at + size), at)
            look(log)
            if chance.random() < 0.8:
                log.flush()
        elif step == "cut":
            log = reopened(log)
            epoch += 1
            point = Lsn(chance.randint(wal.start + 8, max(log.state.scl, wal.start + 8)))
            point = min(point, log.state.scl)
            log.adopt(Epoch(epoch), Lineage.of([(1, wal.start), (epoch, point)]))
        else:
            log = reopened(log)
        look(log)
    assert len(seen) > 100
    assert_serves(log, wal, log.state.scl)


def test_what_was_truncated_does_not_come_back(segment: Segment, wal: Wal) -> None:
    """Pages of a former history stay on the disk behind the end, and hold together no more."""
    append(segment, wal, wal.start + 10 * PAGE_BYTES + 100)
    former = log_file(segment, wal.start).read_bytes()
    truncate = Lsn(wal.start + 4 * PAGE_BYTES + 50)
    segment.adopt(Epoch(2), Lineage.of([(1, wal.start), (2, truncate)]))
    assert_serves(reopened(segment), wal, truncate)
    append(segment, wal, wal.start + 8 * PAGE_BYTES, epoch=2, step=PAGE_BYTES)
    assert_serves(reopened(segment), wal, wal.start + 8 * PAGE_BYTES)
    change(log_file(segment, wal.start), offset_of(5), former[offset_of(5) : offset_of(6)])
    again = reopened(segment)
    with pytest.raises(CorruptWal):
        again.reader.read(Lsn(wal.start + 5 * PAGE_BYTES), Lsn(wal.start + 6 * PAGE_BYTES))


def test_what_was_altered_or_moved_is_refused(segment: Segment, wal: Wal) -> None:
    # What the last sync wrote is taken for torn if it does not hold together; this is before it.
    append(segment, wal, wal.start + WAL_SEGMENT_BYTES + 50_000, step=20_000)
    file = log_file(segment, wal.start)
    data = file.read_bytes()

    def page(number: int) -> bytes:
        return data[offset_of(number) : offset_of(number + 1)]

    def refused(number: int) -> bool:
        begin = Lsn(wal.start + number * PAGE_BYTES)
        try:
            reopened(segment).reader.read(begin, Lsn(begin + PAGE_BYTES))
        except CorruptWal as error:
            return error.details == {"lsn": begin}
        return False

    assert not refused(7)
    change(file, offset_of(7), page(8))  # swapped
    change(file, offset_of(8), page(7))
    assert refused(7)
    assert refused(8)
    change(file, offset_of(7), page(7) + page(8))
    assert not refused(7)
    change(file, offset_of(7) + 4000, bytes([data[offset_of(7) + 4000] ^ 1]))
    assert refused(7)
    assert not refused(6)
    change(file, offset_of(7), page(7))
    second = log_file(segment, wal.start + WAL_SEGMENT_BYTES)
    change(second, offset_of(0), page(0))  # from another file
    with pytest.raises(CorruptWal):
        reopened(segment).reader.read(
            Lsn(wal.start + WAL_SEGMENT_BYTES), Lsn(wal.start + WAL_SEGMENT_BYTES + 100)
        )


def test_a_log_whose_end_cannot_be_told_is_not_opened(segment: Segment, wal: Wal) -> None:
    append(segment, wal, wal.start + 50_000, step=10_000)
    change(log_file(segment, wal.start), TAILS_AT, bytes(PAGES_AT - TAILS_AT))
    with pytest.raises(CorruptData, match="rebuilds its copy"):
        reopened(segment)


def test_without_the_key_nothing_is_touched(segment: Segment, wal: Wal, tmp_path: Path) -> None:
    append(segment, wal, wal.start + 50_000)
    before = log_file(segment, wal.start).read_bytes()
    for keys in (Keys(), new_keys(tmp_path, "another")):
        with pytest.raises(VolumeLocked):
            Segment(VolumeLayout(root=segment.layout.root, keys=keys))
    assert log_file(segment, wal.start).read_bytes() == before
    assert_serves(reopened(segment), wal, wal.start + 50_000)


def test_the_end_is_read_while_it_is_written(segment: Segment, wal: Wal) -> None:
    """As the page process does, with a reader of its own."""
    reader = reopened(segment).reader
    written = threading.Event()
    wrong: list[int] = []

    def read() -> None:
        while not written.is_set():
            end = reader._shared.scl
            begin = Lsn(max(wal.start, end - 300))
            if reader.read(begin, end) != wal.at(begin, end):
                wrong.append(end)

    thread = threading.Thread(target=read)
    thread.start()
    try:
        append(segment, wal, wal.start + 400_000, step=333)
    finally:
        written.set()
        thread.join()
    assert not wrong


def test_a_log_is_dropped_and_goes_on(tmp_path: Path, wal: Wal) -> None:
    keys = new_keys(tmp_path)
    segment = new_segment(tmp_path, wal.start, keys)
    append(segment, wal, wal.switch)
    second = Lsn(wal.start + WAL_SEGMENT_BYTES)
    log = VolumeLog(segment.layout.log, second, segment.state.lineage, ENGINE.log, segment.cipher)
    assert log.end == wal.switch
    assert log.forget_below(Lsn(second + WAL_SEGMENT_BYTES)) == [log_file(segment, second)]
