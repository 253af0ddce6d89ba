"""Goal: windows are true and retention deletes nothing that they need, whatever happened before.

Method: a seeded history of commits, idle days, base images, gaps, backtracks, snapshots and
interrupted retention is archived by the real writer into memory. After each retention every past
moment is checked against the history: it has a whole plan if and only if it is in a window.
"""

from __future__ import annotations

import random

import pytest

from boreal.archive import layout, maintenance
from boreal.archive.history import DAY_US, History
from boreal.archive.index import Entry, Index
from boreal.archive.listing import list_backups
from boreal.archive.objects import Archive
from boreal.archive.plan import plan_for
from boreal.archive.retention import GRACE_US, garbage
from boreal.archive.verify import verify
from boreal.archive.writer import BackupWriter
from boreal.errors import ArchiveUnreachable, BadUsage, DamagedObject
from boreal.rpc.generated.archive_pb2 import ArchivedBundle, BackupRecord, VolumeRecord
from boreal.types import WAL_SEGMENT_BYTES
from tests.support.archive_kit import (
    BEGIN_US,
    FLEET,
    LINEAGE,
    START,
    MemoryStore,
    bundle_of,
    put_image,
    same_history,
    task_of,
)

HOUR_US = DAY_US // 24


class SparseArchive(Archive):
    """Stores no WAL bytes, so that a history can span many segments."""

    async def put(self, name, payload, *, encrypt):
        payload = b"" if isinstance(name, layout.Wal) else payload
        return await super().put(name, payload, encrypt=encrypt)


class Cluster:
    """A cluster, and the truth about its past."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.store = MemoryStore()
        self.archive = SparseArchive(self.store)
        self.task = task_of()
        self.volume, self.end = "vol-1", START
        self.moments = []
        """(time, volume, LSN) of states that were archived."""
        self.lost = []
        self.snapshots = {}

    async def start(self):
        await self.restart()
        await self.commit(archived=False)
        await self.image()
        return self

    async def restart(self):
        self.writer = await BackupWriter.open(
            self.archive, self.task, FLEET, encrypt=False, monotonic=lambda: self.store.now_us / 1e6
        )

    def pass_time(self, hours=6):
        self.store.now_us += self.random.randint(1, hours * 60) * 60_000_000
        return self.store.now_us

    async def commit(self, *, archived=True):
        # WAL objects are short, and their names are stretched over megabytes.
        start, now = self.end, self.pass_time()
        self.end += self.random.choice([64, 4096, WAL_SEGMENT_BYTES // 2, WAL_SEGMENT_BYTES])
        await self.writer._put(layout.Wal(self.volume, start, self.end, now), b"")
        await self.writer.advance(self.volume, self.end, now)
        if archived:
            self.moments.append((now, self.volume, self.end))

    async def idle(self):
        await self.writer.advance(self.volume, self.end, self.pass_time(hours=30))
        self.moments.append((self.store.now_us, self.volume, self.end))

    async def bundle(self):
        await self.writer.put_bundle(self.volume, *bundle_of(self.end - 8, self.end))

    async def image(self):
        await put_image(self.writer, self.volume, self.end - 8, self.end, self.store.now_us)
        await self.idle()

    async def gap(self):
        self.lost.append(self.pass_time())
        self.end += 2 * WAL_SEGMENT_BYTES - self.end % WAL_SEGMENT_BYTES
        await self.commit(archived=False)
        assert self.writer.image_due(self.volume, self.end, self.store.now_us)
        await self.image()

    async def backtrack(self):
        _, parent, self.end = self.random.choice(self.moments[-3:])
        now, left = self.pass_time(), self.volume
        self.volume = f"vol-{len(self.task.volumes) + 1}"
        self.task.volumes.add(
            volume_id=self.volume, from_unix_ms=now // 1000, parent_id=parent, branch_lsn=self.end
        )
        await self.writer.update(self.task)
        await self.writer.advance(left, self.writer.end(left), now)
        if self.writer.end(self.volume) is None:  # that state has expired
            await self.gap()
        await self.idle()

    async def snapshot(self):
        unix_us, volume, lsn = self.moments[-1]
        uid = f"snapshot-{self.random.getrandbits(32)}"
        task = task_of(uid, volume=f"vol-{uid}", snapshot=True)
        writer = await BackupWriter.open(self.archive, task, FLEET, encrypt=False)
        assert await writer.link_snapshot("shop", volume, lsn, unix_us, same_history)
        self.snapshots[uid] = lsn

    async def drop_snapshot(self):
        if self.snapshots:
            await maintenance.delete_backup(self.archive, self.snapshots.popitem()[0])

    async def expire(self):
        self.store.deletions_left = self.random.choice([None, 1, 3])
        try:
            await maintenance.apply_retention(self.archive, FLEET, self.store.now_us, 0)
        except ArchiveUnreachable:
            assert self.store.deletions_left == 0
        self.store.deletions_left = None
        await self.writer.refresh()
        await self.check()

    async def check(self):
        index = await self.archive.index()
        history = History(await self.archive.record("shop"), index)
        assert history.problems() == []
        assert history.restorable() == self.writer.history.restorable()
        for unix_us, volume, lsn in self.moments:
            if unix_us >= self.moments[-1][0] - DAY_US:
                plan = plan_for(history, unix_us=unix_us)
                assert (plan.volume, plan.image.end <= lsn <= plan.end) == (volume, True)
                await self.check_whole(plan, index)
        for first, last in history.restorable():
            assert not any(first <= unix_us <= last for unix_us in self.lost)
            await self.check_whole(plan_for(history, unix_us=first), index)
            await self.check_whole(plan_for(history, unix_us=last), index)
            with pytest.raises(BadUsage, match="The backup restores"):
                plan_for(history, unix_us=first - 1)
        assert plan_for(history).end == self.end
        await self.check_snapshots(index)

    async def check_snapshots(self, index):
        for uid, lsn in self.snapshots.items():
            plan = plan_for(History(await self.archive.record(uid), index))
            assert plan.end == lsn
            await self.check_whole(plan, index)

    async def check_whole(self, plan, index):
        assert [piece.start for piece in plan.pieces] == [
            plan.image.start,
            *(piece.end for piece in plan.pieces[:-1]),
        ]
        parts = [plan.image.part(number) for number in range(plan.image.parts)]
        assert all(map(index.size_of, [*parts, *(piece.wal for piece in plan.pieces)]))
        for bundle in plan.bundles:
            stored = ArchivedBundle.FromString(await self.archive.get(bundle))
            for location in stored.contents:
                assert f"volumes/{bundle.volume}/{location.part}" in self.store.objects


async def live(seed, steps):
    cluster = await Cluster(seed).start()
    weights = {"commit": 8, "bundle": 4, "image": 2, "expire": 3, "backtrack": 2, "idle": 2}
    weights |= {"gap": 1, "snapshot": 1, "drop_snapshot": 1, "restart": 1}
    for step in cluster.random.choices(list(weights), list(weights.values()), k=steps):
        await getattr(cluster, step)()
    await cluster.expire()
    # The snapshots outlive their source, and with the last of them everything is gone.
    await maintenance.delete_backup(cluster.archive, "shop")
    await cluster.check_snapshots(await cluster.archive.index())
    while cluster.snapshots:
        await cluster.drop_snapshot()
    assert cluster.store.objects == {}


@pytest.mark.parametrize("seed", range(4))
async def test_every_time_in_a_window_and_every_snapshot_has_a_whole_plan(seed):
    await live(seed, steps=50)


@pytest.mark.long
async def test_the_same_with_many_seeds():
    for seed in range(4, 104):
        await live(seed, steps=90)


async def test_an_idle_cluster_stays_restorable_for_ever():
    cluster = await Cluster(0).start()
    objects = set(cluster.store.objects)
    cluster.store.now_us += 1000 * DAY_US
    await cluster.idle()
    assert not cluster.writer.image_due("vol-1", cluster.end, cluster.store.now_us)
    await cluster.expire()
    assert set(cluster.store.objects) == objects


async def test_old_objects_go_after_the_grace_period_and_only_those_of_this_fleet():
    cluster = await Cluster(0).start()
    cluster.end += WAL_SEGMENT_BYTES
    await cluster.gap()
    store, writer = cluster.store, cluster.writer
    old, new = store.named("images")
    expires_us = layout.parse_name(new).unix_us + DAY_US + GRACE_US
    store.now_us = expires_us - 1
    await writer.advance("vol-1", cluster.end, expires_us - 1)
    assert await maintenance.apply_retention(cluster.archive, FLEET, expires_us, 0) == 0
    store.now_us += 1000
    await writer.advance("vol-1", cluster.end, expires_us)
    assert await maintenance.apply_retention(cluster.archive, "another", expires_us, 0) == 0
    await maintenance.apply_retention(cluster.archive, FLEET, expires_us, 0)
    assert (store.named("images"), len(store.named("wal"))) == ([new], 1)
    assert not any(layout.parse_name(old).upload in name for name in store.objects)


async def test_a_lost_fleets_backup_keeps_its_window_and_a_dropped_clusters_expires():
    cluster = await Cluster(0).start()
    archive, now = cluster.archive, cluster.store.now_us + 100 * DAY_US
    (before,) = (await list_backups(archive)).backups
    await maintenance.end_backup(archive, "shop", now, dropped=True)
    await maintenance.apply_retention(archive, FLEET, now + 30 * DAY_US, 8)  # a wrong clock
    await maintenance.apply_retention(archive, FLEET, now + DAY_US, 86_400)
    (dropped,) = (await list_backups(archive)).backups
    assert (dropped.windows, dropped.dropped_unix_ms) == (before.windows, now // 1000)
    await maintenance.apply_retention(archive, FLEET, now + DAY_US + GRACE_US, 0)
    assert cluster.store.objects == {}


async def test_an_interrupted_deletion_restores_nothing_and_can_be_repeated():
    cluster = await Cluster(0).start()
    cluster.store.deletions_left = 2
    with pytest.raises(ArchiveUnreachable):
        await maintenance.delete_backup(cluster.archive, "shop")
    listing = await list_backups(cluster.archive)
    assert (listing.backups, listing.problems) == (
        [],
        ["backups/shop is partly deleted: delete it again"],
    )
    cluster.store.deletions_left = None
    await maintenance.delete_backup(cluster.archive, "shop")
    assert cluster.store.objects == {}


async def test_nothing_is_deleted_while_a_record_is_damaged():
    cluster = await Cluster(0).start()
    await cluster.store.put("backups/other", b"no record")
    with pytest.raises(DamagedObject, match="backups/other is damaged"):
        await maintenance.delete_backup(cluster.archive, "shop")
    assert [each.spec.uid for each in (await list_backups(cluster.archive)).backups] == ["shop"]
    (checked,) = [each async for each in verify(cluster.archive, "other")]
    assert "backups/other is damaged" in checked.problems[0]
    await maintenance.delete_backup(cluster.archive, "other")
    await maintenance.delete_backup(cluster.archive, "shop")
    assert cluster.store.objects == {}


def test_the_parts_of_an_unfinished_image_stay_while_it_grows():
    record, index = BackupRecord(volumes=[VolumeRecord(volume_id="vol-1")]), Index()
    slow = [layout.Part("vol-1", "a" * 16, number) for number in range(2)]
    abandoned = layout.Part("vol-1", "b" * 16, 0)
    for part, age_us in zip([*slow, abandoned], [2 * DAY_US, HOUR_US, 2 * DAY_US], strict=True):
        index.add(part, Entry(1, BEGIN_US - age_us))
    assert garbage([record], index, ["vol-1"], BEGIN_US) == [[], [abandoned]]


async def test_an_image_is_due_once_the_wal_outweighs_it_or_it_outlives_the_retention():
    cluster = await Cluster(0).start()
    taken_us = layout.parse_name(cluster.store.named("images")[0]).unix_us

    def due(more_bytes, age_us):
        return cluster.writer.image_due("vol-1", cluster.end + more_bytes, taken_us + age_us)

    assert [due(2**20, HOUR_US), due(2**30, HOUR_US), due(8, 2 * DAY_US)] == [False, True, True]


async def test_a_stale_writer_takes_nothing_from_the_record():
    cluster = await Cluster(0).start()
    stale, stale_end = cluster.writer, cluster.end
    await cluster.restart()
    for step in (cluster.commit, cluster.backtrack, cluster.commit):
        await step()
    await stale.put_wal("vol-1", stale_end - 8, bytes(8), LINEAGE, 0)
    await stale.advance("vol-1", stale_end, BEGIN_US)
    await cluster.check()


async def test_a_backup_that_is_deleted_while_its_record_is_saved_is_not_called_restorable():
    cluster = await Cluster(0).start()

    async def put_after_deletion(name, data):
        del cluster.store.put
        await maintenance.delete_backup(cluster.archive, "shop")
        await cluster.store.put(name, data)

    cluster.store.put = put_after_deletion
    await cluster.idle()
    assert not cluster.writer.state().windows
    assert cluster.writer.image_due("vol-1", cluster.end, cluster.store.now_us)
