"""Goal: a clock that jumps deletes nothing, and a time restores the right state or is refused.

Method: a real WAL is archived by the real writer into memory. The test keeps the true time, and
gives the database and the replicator a clock with an offset each.
"""

from __future__ import annotations

import struct
from copy import deepcopy

import pytest

from boreal.archive import maintenance
from boreal.archive.history import DAY_US, History
from boreal.archive.objects import Archive
from boreal.archive.reader import BackupReader
from boreal.archive.writer import BackupWriter
from boreal.engines.postgres.wal.rmgr import Rmgr, XactInfo
from boreal.engines.postgres.wal.times import POSTGRES_EPOCH_US
from boreal.errors import BadUsage
from boreal.system.wall_clock import SETTLE_S, SettledClock
from boreal.types import WAL_SEGMENT_BYTES, format_lsn
from tests.support.archive_kit import (
    BEGIN_US,
    FLEET,
    LINEAGE,
    START,
    MemoryStore,
    put_image,
    task_of,
)
from tests.support.wal_builder import WalBuilder, body

SECOND_US, HOUR_US, MONTH_US = 1_000_000, DAY_US // 24, 30 * DAY_US
OFFSETS_US = [
    MONTH_US,
    pytest.param(HOUR_US, marks=pytest.mark.long),
    -HOUR_US,
    pytest.param(-MONTH_US, marks=pytest.mark.long),
]
"""CI has a jump ahead that exceeds the retention period, and a jump back within it."""


class Fleet:
    def __init__(self):
        self.store, self.wal, self.task = MemoryStore(), WalBuilder(), task_of(days=7)
        self.archive, self.volume = Archive(self.store), "vol-1"
        self.wal_start = START
        self.true_us, self.database_offset_us, self.offset_us = BEGIN_US, 0, 0

    @property
    def now_us(self):
        return self.true_us + self.offset_us

    def set_clocks(self, offset_us):
        self.offset_us = self.database_offset_us = offset_us

    async def start(self):
        self.task.volumes[0].from_unix_ms = self.now_us // 1000
        await self.restart()
        await self.image()
        return self

    async def restart(self):
        self.writer = await BackupWriter.open(
            self.archive, self.task, FLEET, encrypt=False, monotonic=lambda: self.true_us / 1e6
        )

    async def idle(self, for_us=SECOND_US):
        """Pass some time and apply retention; return that time and its state."""
        self.true_us += for_us
        await self.writer.advance(self.volume, self.wal.end, self.now_us)
        await maintenance.apply_retention(self.archive, FLEET, self.now_us, for_us / 1e6)
        return self.true_us + self.database_offset_us, self.wal.end

    async def commit(self):
        self.true_us += SECOND_US
        start, unix_us = self.wal.end, self.true_us + self.database_offset_us
        self.wal.add(
            Rmgr.XACT, XactInfo.COMMIT, body(struct.pack("<q", unix_us - POSTGRES_EPOCH_US))
        )
        data = bytes(self.wal.data[start - self.wal_start :])
        await self.writer.put_wal(self.volume, start, data, LINEAGE, self.now_us + 1)
        return await self.idle()

    async def image(self):
        await self.commit()
        await put_image(self.writer, self.volume, self.wal.end - 8, self.wal.end, self.now_us)
        return await self.idle()

    async def backtrack(self, wal):
        await self.idle()
        self.task.left_unix_ms[self.volume] = unix_ms = self.now_us // 1000
        self.task.volumes.add(
            volume_id="vol-2", from_unix_ms=unix_ms, parent_id=self.volume, branch_lsn=wal.end
        )
        self.volume, self.wal = "vol-2", wal
        await self.writer.update(self.task)

    def lose_wal(self):
        """Pass a minute whose WAL is never archived; return a time within it."""
        self.wal_start += 2 * WAL_SEGMENT_BYTES
        self.wal = WalBuilder(self.wal_start)
        self.true_us += 60 * SECOND_US
        return self.true_us - 30 * SECOND_US

    async def check_refused(self, unix_us, why="cannot be restored"):
        with pytest.raises(BadUsage, match=why):
            await BackupReader.open(self.archive, "shop", unix_us=unix_us)

    async def windows(self):
        history = History(await self.archive.record("shop"), await self.archive.index())
        assert history.problems() == []
        return history.restorable()

    async def check(self, *moments):
        for unix_us, end in (*moments, (0, self.wal.end)):
            assert (await BackupReader.open(self.archive, "shop", unix_us=unix_us)).end == end


@pytest.mark.parametrize("offset_us", OFFSETS_US)
@pytest.mark.parametrize("whole_fleet", [False, True])
@pytest.mark.parametrize(("age_days", "restarts"), [(0, False), (10, True)])
async def test_a_clock_that_was_wrong_for_seconds_costs_no_time_before_or_after(
    offset_us, whole_fleet, age_days, restarts
):
    fleet = await Fleet().start()
    await fleet.idle(age_days * DAY_US)
    moments = [await fleet.commit(), await fleet.image(), await fleet.commit()]
    ((first, _),), objects = await fleet.windows(), set(fleet.store.objects)

    fleet.offset_us, fleet.database_offset_us = offset_us, offset_us * whole_fleet
    if restarts:
        await fleet.restart()
    meanwhile = [await fleet.commit(), await fleet.image(), await fleet.image()]
    await fleet.check()
    fleet.set_clocks(0)
    if restarts:
        await fleet.restart()
    moments += [await fleet.idle(), *([] if whole_fleet else meanwhile)]
    await fleet.check(*moments)
    await fleet.check(*moments, await fleet.commit(), await fleet.commit())

    ((since, until),) = await fleet.windows()
    assert BEGIN_US <= since <= first + 200 * SECOND_US
    assert until == fleet.now_us
    assert objects <= set(fleet.store.objects)


@pytest.mark.parametrize("offset_us", [MONTH_US, HOUR_US, -HOUR_US, -MONTH_US])
@pytest.mark.parametrize("ends_wrong", [False, True])
async def test_a_gap_that_begins_under_a_wrong_clock_stays_a_gap(offset_us, ends_wrong):
    fleet = await Fleet().start()
    before = [await fleet.commit(), await fleet.commit()]
    fleet.set_clocks(offset_us)
    await fleet.commit()
    lost_us = fleet.lose_wal()
    fleet.set_clocks(offset_us * ends_wrong)
    await fleet.image()
    fleet.set_clocks(0)
    await fleet.check(*before, await fleet.commit(), await fleet.commit())
    await fleet.check_refused(lost_us)
    assert len(await fleet.windows()) == 2


@pytest.mark.parametrize("offset_us", OFFSETS_US)
@pytest.mark.parametrize("commits", [0, 2])
async def test_a_backtrack_under_a_wrong_clock_keeps_the_times_that_it_undid(offset_us, commits):
    fleet = await Fleet().start()
    moments, target = [await fleet.commit()], deepcopy(fleet.wal)
    moments += [await fleet.commit() for _ in range(8)]
    fleet.set_clocks(offset_us)
    for _ in range(commits):
        await fleet.commit()
    await fleet.backtrack(target)
    meanwhile_us = fleet.true_us
    for _ in range(commits):
        await fleet.commit()
    fleet.set_clocks(0)
    await fleet.check(*moments, await fleet.commit(), await fleet.commit())
    await fleet.check_refused(meanwhile_us)
    await fleet.check(*moments, await fleet.idle(DAY_US))
    await fleet.check(await fleet.image(), await fleet.idle(6 * DAY_US))
    await fleet.check(await fleet.idle(MONTH_US))
    assert await fleet.windows() == [(fleet.now_us - 7 * DAY_US, fleet.now_us)]


@pytest.mark.parametrize("backtracks", [False, True])
async def test_a_time_shown_on_both_sides_of_a_backtrack_or_a_gap_is_refused(backtracks):
    fleet = await Fleet().start()
    before, target = await fleet.commit(), deepcopy(fleet.wal)
    await fleet.commit()
    await fleet.idle(300 * SECOND_US)
    twice_us, _ = await fleet.commit()
    fleet.set_clocks(-100 * SECOND_US)
    if backtracks:
        await fleet.backtrack(target)
    else:
        fleet.lose_wal()
    await fleet.image()
    await fleet.check(before, await fleet.idle(200 * SECOND_US))
    await fleet.check_refused(twice_us - SECOND_US, "both before and after")


async def test_a_backup_that_began_in_the_future_works_and_expires_once_the_clock_is_right():
    fleet = Fleet()
    fleet.set_clocks(MONTH_US)
    await fleet.start()
    fleet.set_clocks(0)
    await fleet.check(await fleet.commit(), await fleet.image(), await fleet.commit())
    await fleet.idle(8 * DAY_US)
    assert await fleet.windows() == [(fleet.now_us - 7 * DAY_US, fleet.now_us)]
    assert len(fleet.store.named("images")) == 1


async def test_a_time_that_the_clock_showed_twice_is_refused_with_both_states():
    fleet = await Fleet().start()
    first = [await fleet.commit() for _ in range(10)]
    fleet.set_clocks(-10 * SECOND_US)
    second = [await fleet.commit() for _ in range(10)]
    await fleet.check(first[2], second[7])
    with pytest.raises(BadUsage, match=f"{format_lsn(first[6][1])}.*{format_lsn(second[1][1])}"):
        await fleet.check(second[1])


async def test_after_a_long_sleep_the_window_goes_on_and_retention_catches_up():
    fleet = await Fleet().start()
    before = await fleet.commit()
    await fleet.image()
    fleet.set_clocks(MONTH_US)
    asleep = (fleet.now_us - DAY_US, fleet.wal.end)
    await fleet.check(before, asleep, await fleet.commit())
    await fleet.idle(4 * DAY_US)
    assert await fleet.windows() == [(fleet.now_us - 7 * DAY_US, fleet.now_us)]
    assert len(fleet.store.named("images")) == 1

    fleet.task.spec.backup_retention_days = 1
    await fleet.writer.update(fleet.task)
    assert await fleet.windows() == [(fleet.now_us - DAY_US, fleet.now_us)]


async def test_a_window_that_an_earlier_release_moved_into_the_future_comes_back():
    fleet = await Fleet().start()
    before = await fleet.commit()
    record = await fleet.archive.record("shop")
    record.volumes[0].ranges[0].until_unix_us += MONTH_US
    record.expired_unix_us += MONTH_US
    await fleet.archive.put_record(record)
    await fleet.restart()
    await fleet.check(before, await fleet.commit())


def test_a_settled_clock_follows_only_a_jump_that_lasts():
    ran_s, offset_s = 0.0, 1e6
    clock = SettledClock(lambda: 100 + ran_s + offset_s, lambda: ran_s)
    readings = []
    for offset_s in (1e6, 0, 0, 1e6, 0, 1e6, 1e6, 1e6):  # noqa: B007 - the clock reads it
        ran_s += SETTLE_S / 2
        readings.append(clock())
    assert [unix_s > 100 + ran_s for unix_s in readings] == [False] * 7 + [True]
