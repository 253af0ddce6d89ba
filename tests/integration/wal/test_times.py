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
from boreal.engines.mysql import log_format as mysql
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

    def __init__(
        self, transactions: int, fillings: int = 3, seed: int = 0, switches=(), offset_s=lambda _: 0
    ) -> None:
        random.seed(seed)
        builder = WalBuilder()
        self.start = builder.start
        self.ends: list[tuple[int, Lsn, Lsn]] = []
        """When each transaction ended, where the record before it ends, and where its own does."""
        for number in range(transactions):
            for _ in range(random.randint(1, fillings)):
                builder.add(Rmgr.LOGICALMSG, 0, FILLING)
            time_us = NOON_US + (number + offset_s(number)) * 1_000_000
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

    def after(self, number: int) -> TimePoint:
        """The state that a transaction left, which is not the last."""
        return TimePoint(self.ends[number][2], self.ends[number + 1][1], log_goes_on=True)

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


@pytest.mark.parametrize("offset_s", [30 * 86400, -30 * 86400])
@pytest.mark.parametrize("wrong", [range(1, 3), range(1400, 1600), range(700, 2990)])
def test_times_before_and_after_a_wrong_clock(offset_s, wrong) -> None:
    log = Log(3000, fillings=8, offset_s=lambda number: offset_s * (number in wrong))
    numbers = {wrong.start - 2, wrong.stop, 2998, *range(5, 2999, 293)}
    for number in numbers - {-1, wrong.start - 1, *wrong}:
        assert log.before(log.ends[number][0] + 1) == log.after(number)
    assert log.before(NOON_US - 5_000_000) is None
    meanwhile = log.before(NOON_US + wrong.start * 1_000_000)
    assert meanwhile == log.after(wrong.start - 1)._replace(alternative=log.after(wrong.stop - 1))


@pytest.mark.parametrize("back_s", [10, 600])
def test_a_time_that_the_clock_showed_twice_has_both_places(back_s) -> None:
    log = Log(3000, fillings=8, offset_s=lambda number: -back_s * (number >= 2000))
    for number in (1998 - back_s, 2001 + back_s):
        assert log.before(log.ends[number][0]) == log.after(number)
    for number in (2000, 2000 + back_s // 2, 1997 + back_s):
        unix_us, first, second = log.ends[number][0], log.after(number - back_s), log.after(number)
        assert log.before(unix_us) == first._replace(alternative=second)
        found = mysql.find_time(log.read, log.start, log.end, unix_us)
        assert (found.lsn, found.alternative.lsn) == (first.same_until, second.same_until)


def test_of_two_wrong_clocks_only_the_one_at_that_time_makes_it_ambiguous() -> None:
    log = Log(60, offset_s=lambda number: {10: 30 * 86400, 40: -3600}.get(number, 0))
    for number in (10, 40):
        found = log.before(NOON_US + number * 1_000_000)
        assert found == log.after(number - 1)._replace(alternative=log.after(number))
    assert log.before(log.ends[25][0]) == log.after(25)


def test_a_process_that_stopped_after_taking_its_timestamp_is_no_wrong_clock() -> None:
    log = Log(60, offset_s=lambda number: -20 * (number == 40))
    for number in (10, 30, 50):
        assert log.before(log.ends[number][0]) == log.after(number)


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
