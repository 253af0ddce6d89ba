"""Goal: a reader gets back exactly the state that it asks for, or an error that names the object.

Method: a WAL with one commit a second is archived in objects that end within records. Then it is
read for each kind of target, and with each object missing, damaged or under another key.
"""

from __future__ import annotations

import hashlib
import random
import struct

import pytest

from boreal.archive import layout
from boreal.archive.continuity import Continuity
from boreal.archive.listing import list_backups
from boreal.archive.objects import Archive
from boreal.archive.reader import BackupReader, WalChunk
from boreal.archive.verify import verify
from boreal.archive.writer import BackupWriter
from boreal.engines.postgres import log_format
from boreal.engines.postgres.wal.rmgr import Rmgr, XactInfo, XlogInfo
from boreal.engines.postgres.wal.times import POSTGRES_EPOCH_US
from boreal.errors import ArchiveFull, BadUsage, DamagedObject, MissingObject, WrongMasterKey
from boreal.security.encryption import Keys
from tests.support.archive_kit import (
    BEGIN_US,
    FLEET,
    LINEAGE,
    PAGES,
    START,
    MemoryStore,
    bundle_of,
    put_image,
    same_history,
    task_of,
)
from tests.support.wal_builder import WalBuilder, body

KEYS = Keys(key=bytes(range(32)))
SECONDS = 8


def at(second):
    return BEGIN_US + int(second * 1_000_000)


def commit(wal, second):
    """Append a change and its commit; return where that ends."""
    wal.add(Rmgr.LOGICALMSG, 0, body(b"a secret change".ljust(5000)))
    time = struct.pack("<q", at(second) - POSTGRES_EPOCH_US)
    return wal.add(Rmgr.XACT, XactInfo.COMMIT, body(time))[1]


class Backup:
    """An image at second 0, and then each second a commit, a WAL object and at times a bundle."""

    async def write(self, *, encrypt=False):
        self.store, self.wal = MemoryStore(), WalBuilder()
        self.archive = Archive(self.store, KEYS)
        self.task = task_of(encrypted=encrypt)
        self.writer = await BackupWriter.open(self.archive, self.task, FLEET, encrypt=encrypt)
        self.commits = [commit(self.wal, second) for second in range(SECONDS + 2)]
        await put_image(self.writer, "vol-1", START + 40, self.commits[0], at(0))
        start = START
        for second, end in enumerate(self.commits[: SECONDS + 1]):
            data = bytes(self.wal.data[start - START : end + 100 - START])
            await self.writer.put_wal("vol-1", start, data, LINEAGE, at(second + 0.5))
            start += len(data)
            if second in (3, 6):
                await self.writer.put_bundle("vol-1", *bundle_of(end - 8, end))
        await self.writer.advance("vol-1", self.commits[SECONDS], at(SECONDS + 0.9))
        return self

    async def restore(self, uid="shop", **target):
        """Read all of a state; return its reader and its WAL."""
        reader = await BackupReader.open(self.archive, uid, **target)
        assert [run async for run in reader.pages()] == PAGES
        for end in reader.bundle_ends:
            contents = {k: v async for k, v in (await reader.bundle(end)).contents()}
            assert sorted(contents.values()) == [b"a secret file", b"control %d" % end]
        return reader, b"".join([chunk.data async for chunk in reader.wal()])

    async def problems(self):
        messages = [message async for message in verify(self.archive)]
        assert messages[-1].done
        assert messages[-1].objects == messages[-1].total_objects
        return [problem for message in messages for problem in message.problems]


@pytest.mark.parametrize("encrypt", [False, True])
async def test_each_target_ends_after_its_last_commit(encrypt):
    backup = await Backup().write(encrypt=encrypt)
    commits = backup.commits
    for target, end in [
        ({}, commits[SECONDS]),
        ({"unix_us": at(0)}, commits[0]),
        ({"unix_us": at(4)}, commits[4]),
        ({"unix_us": at(4) - 1}, commits[3]),
        ({"unix_us": at(SECONDS + 0.9)}, commits[SECONDS]),
        ({"lsn": commits[5]}, commits[5]),
        ({"lsn": commits[5] + 200}, commits[5]),
    ]:
        reader, wal = await backup.restore(**target)
        assert (reader.start, reader.end, wal) == (START, end, backup.wal.data[: end - START])
        assert reader.bundle_ends == tuple(commits[n] for n in (0, 3, 6) if commits[n] <= end)
    assert (reader.system_identifier, reader.settings) == (4711, dict(backup.task.settings))
    resumed = [chunk async for chunk in reader.wal(commits[2])]
    assert b"".join(chunk.data for chunk in resumed) == wal[commits[2] - START :]
    assert await backup.problems() == []


@pytest.mark.parametrize(
    "target", [{"unix_us": at(0) - 1}, {"unix_us": at(9)}, {"unix_us": 2**64 - 1}, {"lsn": 8}]
)
async def test_a_target_outside_the_window_is_refused_with_the_window(target):
    backup = await Backup().write()
    with pytest.raises(BadUsage, match=r"restores 2024-10-04T00:00:00Z to .*T00:00:08.900000Z$"):
        await backup.restore(**target)


async def test_a_backtracked_cluster_has_both_of_its_pasts():
    backup = await Backup().write()
    branch = backup.commits[2]
    backup.task.volumes.add(
        volume_id="vol-2", from_unix_ms=at(8.8) // 1000, parent_id="vol-1", branch_lsn=branch
    )
    await backup.writer.update(backup.task)
    assert backup.writer.end("vol-2") == branch
    wal = WalBuilder()
    end = [commit(wal, second) for second in (0, 1, 2, 20)][-1]
    await backup.writer.put_wal("vol-2", branch, bytes(wal.data[branch - START :]), LINEAGE, at(21))
    await backup.writer.advance("vol-2", end, at(21))
    assert backup.writer.history.restorable() == [(at(0), at(21))]
    assert (await backup.restore(unix_us=at(7)))[0].end == backup.commits[7]
    assert (await backup.restore(unix_us=at(10)))[0].end == branch
    assert (await backup.restore())[1] == wal.data


@pytest.mark.parametrize("later", [[], ["vol-3"]])
async def test_the_times_of_a_volume_that_was_never_archived_are_refused(later):
    backup = await Backup().write()
    backup.task.left_unix_ms.update({"vol-1": at(5) // 1000, "vol-2": at(8) // 1000})
    for volume in later:
        backup.task.volumes.add(volume_id=volume, from_unix_ms=at(8) // 1000)
    await backup.writer.update(backup.task)
    stale = await BackupWriter.open(backup.archive, task_of(), FLEET, encrypt=False)
    assert stale.history.restorable() == [(at(0), at(5) - 1)]
    with pytest.raises(BadUsage, match="cannot be restored"):
        await backup.restore(unix_us=at(6))


@pytest.mark.parametrize("room", [1, 2])
async def test_a_base_image_that_does_not_fit_leaves_no_parts(room, monkeypatch):
    backup = await Backup().write()
    before, state, put = set(backup.store.objects), backup.writer.state(), backup.store.put

    async def put_if_room(name, data):
        if len(backup.store.objects) >= len(before) + room:
            raise ArchiveFull("it is full")
        await put(name, data)

    monkeypatch.setattr(backup.store, "put", put_if_room)
    with pytest.raises(ArchiveFull):
        await put_image(backup.writer, "vol-1", START + 40, backup.commits[1], at(1))
    assert (set(backup.store.objects), backup.writer.state()) == (before, state)


async def test_an_encrypted_snapshot_accepts_no_object_in_clear_text():
    backup = await Backup().write(encrypt=True)
    task = task_of("monday", volume="vol-9", snapshot=True)
    writer = await BackupWriter.open(backup.archive, task, FLEET, encrypt=True)
    assert await writer.link_snapshot("shop", "vol-1", backup.commits[4], at(4), same_history)
    await backup.restore("monday")
    name = backup.store.named("wal")[1]
    await backup.archive.put(name, await backup.archive.get(name), encrypt=False)
    with pytest.raises(DamagedObject, match=name):
        await backup.restore("monday")


async def test_a_snapshot_is_a_point_of_its_source_if_that_covers_it():
    backup = await Backup().write()
    task = task_of("monday", volume="vol-9", snapshot=True)
    writer = await BackupWriter.open(backup.archive, task, FLEET, encrypt=False)
    assert not await writer.link_snapshot("shop", "vol-1", backup.commits[-1], at(9), same_history)
    with pytest.raises(BadUsage, match="not completely archived"):
        await backup.restore("monday")
    assert await writer.link_snapshot("shop", "vol-1", backup.commits[4], at(4), same_history)
    assert (await backup.restore("monday"))[0].end == backup.commits[4]
    snapshot, source = (await list_backups(backup.archive)).backups
    assert writer.state().size_bytes == snapshot.size_bytes < source.size_bytes
    del backup.store.objects[backup.store.named("wal")[1]]
    with pytest.raises(MissingObject, match="volumes/vol-1/wal/"):
        await backup.restore("monday")


async def test_every_damaged_object_is_named_by_verify_and_by_the_restore():
    backup = await Backup().write()
    objects = backup.store.objects
    for name, (data, modified_us) in list(objects.items()):
        objects[name] = (data[:-9] + bytes([data[-9] ^ 1]) + data[-8:], modified_us)
        assert await backup.problems() == [f"{name} is damaged: it does not match its checksum"]
        with pytest.raises(DamagedObject, match=name):
            await backup.restore()
        objects[name] = (data, modified_us)


async def test_every_missing_object_is_named_and_no_older_state_passes_for_the_latest():
    backup = await Backup().write()
    objects = backup.store.objects
    for name in [*filter(layout.parse_name, objects)]:
        if "/bundles/" in name:  # a restore replays from an earlier one
            continue
        stored = objects.pop(name)
        pattern = name.rpartition("-")[0] if "/wal/" in name else name
        pattern = "volumes/vol-1/images/" if "/images/" in name else pattern
        (problem,) = await backup.problems()
        assert problem.startswith(pattern)
        if "/contents/" not in name:
            assert (await list_backups(backup.archive)).problems == [problem]
        with pytest.raises(MissingObject, match=pattern):
            await backup.restore()
        objects[name] = stored
    del objects["backups/shop"]
    assert "volumes/vol-1/ belongs to no backup" in (await backup.problems())[0]


async def test_a_base_image_that_lacks_a_part_is_in_no_restore_window():
    backup = await Backup().write()
    part = backup.store.named("parts")[0]
    await put_image(backup.writer, "vol-1", backup.commits[5] - 8, backup.commits[5], at(5))

    async def window_starts():
        (listed,) = (await list_backups(backup.archive)).backups
        return [window.from_unix_us for window in listed.windows]

    assert await window_starts() == [at(0)]
    await backup.store.delete([part])
    assert await window_starts() == [at(5)]


async def test_times_before_a_missing_or_damaged_object_still_restore():
    backup = await Backup().write()
    name = backup.store.named("wal")[5]
    await backup.store.put(name, b"damaged")
    assert (await backup.restore(unix_us=at(4.2)))[0].end == backup.commits[4]
    await backup.store.delete([name])
    assert (await backup.restore(unix_us=at(4.2)))[0].end == backup.commits[4]
    with pytest.raises(MissingObject, match=r"/wal/.* restores .* to .*04.500000Z"):
        await backup.restore(unix_us=at(7))
    await backup.writer.refresh()
    assert backup.writer.image_due("vol-1", backup.commits[6], at(9))


async def test_an_encrypted_backup_reveals_nothing_and_needs_its_key():
    backup = await Backup().write(encrypt=True)
    sha256 = hashlib.sha256(b"a secret file").digest()
    for name, (data, _) in backup.store.objects.items():
        keyless = await Archive(backup.store).get(name) if name == "backups/shop" else data
        assert b"secret" not in keyless
        assert sha256 not in keyless
        assert sha256.hex()[:16] not in name
    for keys in (Keys(), Keys(key=bytes(32))):
        backup.archive = Archive(backup.store, keys)
        (listed,) = (await list_backups(backup.archive)).backups
        assert (listed.master_key, len(listed.windows)) == (KEYS.name, 1)
        assert all(f"master key {KEYS.name}" in each for each in await backup.problems())
        with pytest.raises(WrongMasterKey, match=KEYS.name):
            await backup.restore()


async def test_two_writers_with_a_data_key_each_make_one_backup():
    backup = await Backup().write(encrypt=True)
    second = await BackupWriter.open(Archive(backup.store, KEYS), backup.task, FLEET, encrypt=True)
    start, end = backup.commits[4], backup.commits[-1]
    await second.put_wal("vol-1", start, bytes(backup.wal.data[start - START :]), LINEAGE, at(10))
    await second.put_bundle("vol-1", *bundle_of(backup.commits[6] - 8, backup.commits[6]))
    await second.advance("vol-1", end, at(10))
    assert (await backup.restore())[1] == backup.wal.data
    assert await backup.problems() == []


@pytest.mark.parametrize("volume", ["vol-1", "vol-2"])
@pytest.mark.parametrize("overlap_bytes", [0, 4000])
async def test_verify_finds_where_two_histories_were_joined(volume, overlap_bytes):
    backup, other = await Backup().write(), WalBuilder()
    other.add(Rmgr.LOGICALMSG, 0, body(b"another history"))
    for second in range(2 * SECONDS):
        commit(other, second)
    start = backup.writer.end("vol-1") - overlap_bytes
    if volume == "vol-2":
        backup.task.volumes.add(
            volume_id=volume, from_unix_ms=at(9) // 1000, parent_id="vol-1", branch_lsn=start
        )
        await backup.writer.update(backup.task)
    await backup.writer.put_wal(volume, start, bytes(other.data[start - START :]), LINEAGE, at(20))
    (problem,) = await backup.problems()
    assert problem.startswith(f"{backup.store.named('wal')[-1]} is of another history")


def test_one_history_fits_wherever_its_objects_are_cut():
    dice, wal = random.Random(0), WalBuilder()
    for number in range(300):
        wal.add(Rmgr.LOGICALMSG, 0, body(bytes(dice.choice([8, 200, 5000, 40_000]))))
        if number == 150:
            wal.add(Rmgr.XLOG, XlogInfo.SWITCH, b"")
            wal.fill_segment()
    continuity, start = Continuity(log_format), 0
    while start < len(wal.data):
        size = dice.choice([8, 104, 8192, 20_000, 8192 - start % 8192, 100_000])
        data = bytes(wal.data[start : start + size + dice.choice([0, 0, 64, 30_000])])
        assert continuity.add(WalChunk(START + start, data, LINEAGE))
        start += size
