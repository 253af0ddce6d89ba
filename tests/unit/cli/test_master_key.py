"""Goal: a fleet never takes a key that does not open its data, also in an interrupted rotation.

Method: a stopped fleet with key files and an archived object. A rotation is cut at each rename.
"""

import asyncio
import itertools
import os
import secrets

import pytest

from boreal.archive.objects import Archive
from boreal.archive.store import Store
from boreal.errors import BadUsage, DamagedObject, VolumeLocked, WrongMasterKey
from boreal.local import allocation, cluster, master_key
from boreal.local.fleet import KEY_FINGERPRINT
from boreal.operations.key_rotation import commit, rotate
from boreal.operations.reporter import Silent
from boreal.security.encryption import Keys
from storage_node import key_file
from storage_node.rewrap import rewrap_all


class Fleet:
    def __init__(self, directory):
        self.directory, self.volume = directory, directory / "sn-1/volumes/vol-1"
        self.volume.mkdir(parents=True)
        allocation.create(directory, postgres_port=5432).save()
        master_key.ensure_master_key(self.config.fleet)
        self.first_key = self.config.fleet.master_key_file
        keys = Keys(file=self.first_key)
        self.block = key_file.new_cipher(keys, self.volume, "vol-1").encrypt(b"page", b"")
        asyncio.run(self.archive(keys).put("volumes/wal", b"WAL", encrypt=True))

    @property
    def config(self):
        return cluster.load(self.directory)

    def archive(self, keys):
        return Archive(Store(self.config.fleet.local_archive.as_uri()), keys)

    def new_key(self):
        file = self.directory / secrets.token_hex(4)
        file.write_text(secrets.token_hex(32) + "\n")
        return file

    def page(self, keys):
        return key_file.load_cipher(keys, self.volume, "vol-1").decrypt(self.block, b"")

    def wal(self, file):
        return asyncio.run(self.archive(Keys(file=file)).get("volumes/wal"))

    def check_opens(self):
        fleet = self.config.fleet
        master_key.check_master_key(fleet)
        assert self.page(master_key.keys_of(fleet)) == b"page"
        assert self.wal(fleet.master_key_file) == b"WAL"
        assert not fleet.encrypted


@pytest.fixture
def fleet(tmp_path):
    return Fleet(tmp_path)


def test_after_a_rotation_only_the_new_key_opens_a_volume(fleet):
    new = fleet.new_key()
    rotate(fleet.directory, new, Silent())
    assert (fleet.page(Keys(file=new)), fleet.wal(new)) == (b"page", b"WAL")
    with pytest.raises(VolumeLocked):
        fleet.page(Keys(file=fleet.first_key))
    with pytest.raises(WrongMasterKey):
        fleet.wal(fleet.new_key())
    with pytest.raises(BadUsage, match="has replaced"):
        commit(fleet.config, fleet.first_key)


def test_a_disk_that_missed_two_rotations_opens(fleet):
    for _ in range(2):
        before = fleet.config
        commit(before, fleet.new_key())
        before.fleet.master_key_file.unlink()
    fleet.check_opens()


class CrashError(Exception):
    pass


def test_a_rotation_may_end_at_any_step(tmp_path, monkeypatch):
    def crashing(rename, left):
        def call(*paths):
            if next(left, None) is None:
                raise CrashError
            rename(*paths)

        return call

    def steps(fleet, new):
        config = commit(fleet.config, new)
        rewrap_all(fleet.directory / "sn-1", master_key.keys_of(config.fleet))

    for renames in itertools.count():
        fleet, left = Fleet(tmp_path / str(renames)), iter(range(renames))
        new = fleet.new_key()
        try:
            with monkeypatch.context() as patch:
                patch.setattr(os, "rename", crashing(os.rename, left))
                patch.setattr(os, "replace", crashing(os.replace, left))
                steps(fleet, new)
            break
        except CrashError:
            fleet.check_opens()
        steps(fleet, new)
        assert (fleet.page(Keys(file=new)), fleet.wal(new)) == (b"page", b"WAL")
    assert renames >= 5


def test_a_file_with_both_keys_rotates_as_in_containers(fleet):
    new, both = fleet.new_key(), fleet.directory / "both"
    both.write_text(new.read_text() + fleet.first_key.read_text())
    assert rewrap_all(fleet.directory / "sn-1", Keys(file=both)) == 1
    asyncio.run(fleet.archive(Keys(command=f"cat {both}")).store_key_history())
    assert (fleet.page(Keys(file=new)), fleet.wal(new)) == (b"page", b"WAL")


def test_a_damaged_key_history_in_the_archive_is_named_and_written_again(fleet):
    commit(fleet.config, new := fleet.new_key())
    (entry,) = fleet.config.fleet.local_archive.glob("keys/*")
    entry.write_bytes(bytes(80))
    with pytest.raises(DamagedObject, match=entry.name):
        fleet.wal(new)
    commit(fleet.config, new)
    fleet.check_opens()


@pytest.mark.parametrize("content", [None, "", "ab" * 32])
@pytest.mark.parametrize("lacks", [KEY_FINGERPRINT, "sn-1/volumes/vol-1/key"])
def test_a_lost_key_is_never_replaced(fleet, content, lacks):
    """Earlier releases recorded no fingerprint; and backups outlive the last encrypted volume."""
    needed = Keys(file=fleet.first_key).name
    (fleet.directory / lacks).unlink()
    fleet.first_key.unlink()
    if content is not None:
        fleet.first_key.write_text(content)
    with pytest.raises(BadUsage, match=needed):
        master_key.ensure_master_key(fleet.config.fleet)
    with pytest.raises(BadUsage, match=needed):
        commit(fleet.config, fleet.new_key())
    assert fleet.first_key.exists() == (content is not None)
