"""Goal: the state of a time has every transaction that ended by then, and none that ended later.

Method: logs built by hand, of a few and of tens of thousands of transactions, asked for each time
in and around them; what is expected is counted from the list of what was put in.
"""

from __future__ import annotations

import random
import struct
from itertools import pairwise

import pytest

from boreal.engines.interface import TimePoint
from boreal.engines.postgres.wal import Rmgr, XactInfo, XlogInfo
from boreal.engines.postgres.wal.stream import RecordStream
from boreal.engines.postgres.wal.times import before, ended_at
from boreal.types import PAGE_BYTES, Lsn
from tests.support.exercised import exercised_log
from tests.support.wal_builder import WalBuilder, body

NOON_US = 1_766_232_000_000_000
_POSTGRES_EPOCH_US = 946_684_800_000_000
FILLING = body(b"\0" * 200)
KINDS = (XactInfo.COMMIT, XactInfo.ABORT, XactInfo.COMMIT_PREPARED, XactInfo.PREPARE)


class Log:
    """Transactions that end a second apart, with other records between them."""

    def __init__(self, transactions: int, fillings: int = 3, seed: int = 0, switches=()) -> None:
        random.seed(seed)
        builder = WalBuilder()
        self.start = builder.start
        self.ends: list[tuple[int, Lsn, Lsn]] = []
        """When each transaction ended, where the record before it ends, and where its own does."""
        for number in range(transactions):
            for _ in range(random.randint(1, fillings)):
                builder.add(Rmgr.LOGICALMSG, 0, FILLING)
            time_us = NOON_US + number * 1_000_000
            kind = random.choice(KINDS)
            layout = "<16xq" if kind is XactInfo.PREPARE else "<q"
            previous_end = builder.end
            builder.add(Rmgr.XACT, kind, body(struct.pack(layout, time_us - _POSTGRES_EPOCH_US)))
            self.ends.append((time_us, previous_end, builder.end))
            if number in switches:
                builder.add(Rmgr.XLOG, XlogInfo.SWITCH, b"")
                builder.fill_segment()
        builder.add(Rmgr.LOGICALMSG, 0, FILLING)
        self.end = builder.end
        self.data = bytes(builder.data)
        self.read_bytes = 0

    def read(self, start: Lsn, end: Lsn) -> bytes:
        self.read_bytes += end - start
        return self.data[start - self.start : end - self.start]

    def before(self, unix_us: int) -> TimePoint | None:
        return before(self.read, self.start, self.end, unix_us)

    def expected(self, unix_us: int) -> TimePoint | None:
        if unix_us < self.ends[0][0]:
            return None
        last = max(end for time_us, _, end in self.ends if time_us <= unix_us)
        later = next((lsn for time_us, lsn, _ in self.ends if time_us > unix_us), None)
        return TimePoint(last, later or self.end, log_goes_on=later is not None)


@pytest.mark.parametrize("transactions", [1, 2, 50])
def test_every_time_of_a_short_log(transactions: int) -> None:
    log = Log(transactions)
    for half_seconds in range(-2, 2 * transactions + 2):
        unix_us = NOON_US + half_seconds * 500_000
        assert log.before(unix_us) == log.expected(unix_us)


@pytest.mark.parametrize("switches", [(0,), (3, 4, 11)])
def test_every_time_around_segment_switches(switches) -> None:
    """Regression: the zeros after pg_switch_wal() were taken for damage."""
    log = Log(12, switches=switches)
    for seconds in range(-1, 16):
        unix_us = NOON_US + seconds * 1_000_000
        assert log.before(unix_us) == log.expected(unix_us)


def test_a_long_log_is_not_read_whole() -> None:
    log = Log(20_000, fillings=8)
    for unix_us in random.sample(range(NOON_US, log.ends[-1][0]), 20):
        log.read_bytes = 0
        assert log.before(unix_us) == log.expected(unix_us)
        assert log.read_bytes < len(log.data) // 4


def test_a_long_transaction_in_between() -> None:
    """Megabytes without an end of a transaction are gone through once or twice, not each time."""
    builder = WalBuilder()
    first = struct.pack("<q", NOON_US - _POSTGRES_EPOCH_US)
    builder.add(Rmgr.XACT, XactInfo.COMMIT, body(first))
    committed = builder.end
    for _ in range(20_000):
        builder.add(Rmgr.LOGICALMSG, 0, FILLING)
    last = builder.end
    later = struct.pack("<q", NOON_US + 60_000_000 - _POSTGRES_EPOCH_US)
    builder.add(Rmgr.XACT, XactInfo.COMMIT, body(later))
    data, read = bytes(builder.data), 0

    def reading(start: Lsn, end: Lsn) -> bytes:
        nonlocal read
        read += end - start
        return data[start - builder.start : end - builder.start]

    found = before(reading, builder.start, builder.end, NOON_US + 30_000_000)
    assert found == TimePoint(committed, last, log_goes_on=True)
    assert read < 3 * len(data)


def test_postgres_own_log() -> None:
    log = exercised_log()
    start = Lsn(log.switch // PAGE_BYTES * PAGE_BYTES)
    data = log.bytes_at(start, log.end - start)
    times = [time for raw in RecordStream(start).feed(data) if (time := ended_at(raw)) is not None]
    assert times
    assert all(abs(later - time) < 3_600_000_000 for time, later in pairwise(times))

    def read(begin: Lsn, end: Lsn) -> bytes:
        return data[begin - start : end - start]

    assert before(read, start, log.end, times[0] - 1) is None
    last = max(raw.end for raw in RecordStream(start).feed(data) if ended_at(raw) is not None)
    assert before(read, start, log.end, max(times)) == TimePoint(last, log.end, log_goes_on=False)
