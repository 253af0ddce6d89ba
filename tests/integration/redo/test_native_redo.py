"""Goal: a run of records, read from the WAL's file and redone in C, makes the page that the same
records make one by one; and no log makes it leave its memory.

Method: PostgreSQL's own WAL in a file, every page of it; then the same file with bytes changed and
the records' CRCs made right again, also under AddressSanitizer.
"""

from __future__ import annotations

import ctypes
import os
import random
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import TemporaryFile

import google_crc32c
import pytest

from boreal.engines.native_redo import BatchRedo, SegmentFiles
from boreal.engines.postgres.redo import Step
from boreal.engines.postgres.redo.dispatch import RmgrRedo
from boreal.engines.postgres.redo.native import batch_redo
from boreal.engines.postgres.wal import Rmgr, WalRecord
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Fork, Lsn, PageKey, wal_segment_start
from tests.support.exercised import ExercisedLog, exercised_log
from tests.support.sanitized import run_sanitized

History = list[tuple[int, WalRecord]]
"""A page's entries (storage_node.index.entries), and their records."""


@contextmanager
def log_file(start: int, data: bytes) -> Iterator[BatchRedo]:
    """Redo from a segment that begins at `start`."""
    with TemporaryFile() as file:
        file.write(data)
        file.flush()
        yield batch_redo(lambda _lsn: SegmentFiles(Lsn(start), file.fileno()))


def histories(log: ExercisedLog, segment: int, count: int = 1) -> dict[PageKey, History]:
    """What happens to each page in `count` segments; from its first base on."""
    redo, found = RmgrRedo(), dict[PageKey, History]()
    for record in log.records:
        if not segment <= record.start < segment + count * WAL_SEGMENT_BYTES:
            continue
        for block in record.blocks:
            step = redo.step(record, block) if block.page.relation.fork is not Fork.FSM else None
            if step is Step.BASE or (step is Step.CHANGE and block.page in found):
                entry = record.start | (step is Step.BASE)
                found.setdefault(block.page, []).append((entry, record))
    return found


def one_by_one(key: PageKey, history: History) -> bytes:
    page = bytearray(PAGE_BYTES)
    for _, record in history:
        (block,) = (block for block in record.blocks if block.page == key)
        RmgrRedo().apply(page, record, block)
    return bytes(page)


def in_runs(run: BatchRedo, key: PageKey, history: History, until: Lsn) -> tuple[bytes, int]:
    """The page, made in runs and by Python where they stop; how many records were in runs."""
    page, at, quick = bytearray(PAGE_BYTES), 0, 0
    while at < len(history):
        done, end = run(page, key, [entry for entry, _ in history[at:]], until)
        at, quick = at + done, quick + done
        if done:
            assert end == history[at - 1][1].end
        if at < len(history):
            record = history[at][1]
            (block,) = (block for block in record.blocks if block.page == key)
            RmgrRedo().apply(page, record, block)
            at += 1
    return bytes(page), quick


def test_runs_make_the_same_pages() -> None:
    log = exercised_log()
    segment = wal_segment_start(Lsn(log.start + WAL_SEGMENT_BYTES))
    data = log.bytes_at(segment, WAL_SEGMENT_BYTES)
    quick = 0
    with log_file(segment, data) as run:
        for key, history in histories(log, segment).items():
            page, in_c = in_runs(run, key, history, log.end)
            assert page == one_by_one(key, history), key
            quick += in_c
    assert quick > 1000


def test_a_run_goes_on_in_the_next_segment_if_that_is_open() -> None:
    log = exercised_log()
    start = wal_segment_start(Lsn(log.start))
    boundary, crossed = start + WAL_SEGMENT_BYTES, 0
    with TemporaryFile(buffering=0) as first, TemporaryFile(buffering=0) as second:
        first.write(bytes(log.start - start) + log.bytes_at(log.start, boundary - log.start))
        second.write(log.bytes_at(boundary, WAL_SEGMENT_BYTES))
        both = batch_redo(lambda _: SegmentFiles(start, first.fileno(), second.fileno()))
        one = batch_redo(lambda _: SegmentFiles(start, first.fileno(), -1))
        for key, history in histories(log, start, 2).items():
            entries = [entry for entry, _ in history]
            if entries[0] < boundary < entries[-1]:
                assert in_runs(both, key, history, log.end)[0] == one_by_one(key, history), key
                assert one(bytearray(PAGE_BYTES), key, entries, log.end)[1] <= boundary
                crossed += both(bytearray(PAGE_BYTES), key, entries, log.end)[1] > boundary
    assert crossed


def test_a_run_ends_at_the_lsn_wanted() -> None:
    log = exercised_log()
    segment = wal_segment_start(Lsn(log.start + WAL_SEGMENT_BYTES))
    every = histories(log, segment)
    key = max(
        (key for key, history in every.items() if all(r.rmgr is Rmgr.HEAP for _, r in history)),
        key=lambda key: len(every[key]),
    )
    history = every[key][:8]
    with log_file(segment, log.bytes_at(segment, WAL_SEGMENT_BYTES)) as run:
        for count, (_, record) in enumerate(history, start=1):
            page = bytearray(PAGE_BYTES)
            entries = [entry for entry, _ in history]
            assert run(page, key, entries, record.end) == (count, record.end)
            assert run(page, key, entries, Lsn(record.end - 8))[0] == count - 1


def damage(chance: random.Random, data: bytearray, start: int, history: History) -> None:
    """Change some bytes of records that lie on one page; their CRCs are right afterwards."""
    for _, record in history:
        at = record.start - start
        (length,) = struct.unpack_from("<I", data, at)
        if at % PAGE_BYTES + length > PAGE_BYTES or chance.random() < 0.5:
            continue
        for _ in range(chance.randrange(1, 4)):
            data[at + chance.choice((16, chance.randrange(24, length)))] = chance.randrange(256)
        body, head = bytes(data[at + 24 : at + length]), bytes(data[at : at + 20])
        crc = google_crc32c.extend(google_crc32c.value(body), head)
        struct.pack_into("<I", data, at + 20, crc)


def redo_garbage(library: ctypes.CDLL | None, seed: int, rounds: int) -> int:
    """Runs of damaged records on sound and on damaged pages; how many records went through."""
    log, chance, done = exercised_log(), random.Random(seed), 0
    segment = wal_segment_start(Lsn(log.start + WAL_SEGMENT_BYTES))
    sound = log.bytes_at(segment, WAL_SEGMENT_BYTES)
    every = [*histories(log, segment).items()]
    with TemporaryFile() as file:
        file.write(sound)
        file.flush()
        run = batch_redo(lambda _lsn: SegmentFiles(segment, file.fileno()), library)
        for _ in range(rounds):
            key, history = chance.choice(every)
            history = history[:40]
            first = history[0][1].start - segment
            data = bytearray(sound[first : history[-1][1].end - segment])
            damage(chance, data, segment + first, history)
            os.pwrite(file.fileno(), data, first)
            begun = chance.randrange(len(history))
            page = bytearray(one_by_one(key, history[:begun]))
            for _ in range(chance.randrange(4)):
                page[chance.randrange(0, 64)] = chance.randrange(256)
            done += run(page, key, [entry for entry, _ in history[begun:]], log.end)[0]
            os.pwrite(file.fileno(), sound[first : first + len(data)], first)
    return done


def test_damaged_records_are_survived() -> None:
    assert redo_garbage(None, 1, 300) > 100


@pytest.mark.parametrize("rounds", [300, pytest.param(4000, marks=pytest.mark.long)])
def test_damaged_records_are_survived_under_address_sanitizer(rounds: int) -> None:
    run_sanitized(
        "boreal_redo",
        "from tests.integration.redo.test_native_redo import redo_garbage\n"
        f"assert redo_garbage(library, 2, {rounds}) > {rounds // 4}",
    )
