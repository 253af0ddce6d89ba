"""Goal: lost records come back from the archive, and no older state replaces a newer one.

Method: real record files and a real archive in a directory, without the calls in between.
"""

import asyncio
import shutil
from contextlib import closing, contextmanager
from types import SimpleNamespace

import pytest

from aws_api.iam.entities import IamAccessKey, IamUser
from aws_api.rds.context import Deployment
from aws_api.records import Records, Secret
from aws_api.records_backup import RecordsBackup
from boreal.archive import aws_records
from boreal.archive.objects import Archive
from boreal.archive.store import Store
from boreal.encryption import Keys
from boreal.errors import BadUsage, WrongMasterKey
from boreal.rpc.generated.replicator_pb2 import AwsRecordCopies


class Fleet:
    def __init__(self, home, name, key=bytes(32), owner=""):
        (home / "archive").mkdir(exist_ok=True)
        self.name, self.owner, self.file = name, owner, home / (owner or name)
        self.archive = Archive(Store((home / "archive").as_uri()), Keys(key=key))

    async def aws_records(self):
        own, adopted = [await aws_records.read(self.archive, self.name, adopted=x) for x in (0, 1)]
        return AwsRecordCopies(own=own, adopted=adopted)

    async def put_aws_records(self, copy, *, has_adopted):
        await aws_records.write(self.archive, self.name, copy)
        if has_adopted:
            await aws_records.delete_adopted(self.archive, self.name)

    @contextmanager
    def running(self):
        """The block's changes come before the service has reached the archive."""
        with closing(Records(self.file)) as records:
            context = SimpleNamespace(
                records=records,
                control=SimpleNamespace(backups=self),
                deployment=Deployment(password="", parameters={}),
                changed=asyncio.Event(),
            )
            backup = RecordsBackup(context, self.owner)
            yield records
            asyncio.run(backup.synchronize())

    def secrets_after(self, **changes):
        with self.running() as records:
            for name, text in changes.items():
                times = {"created_at": 0, "changed_at": 0}
                records.put(Secret(name=name, arn=name, description=text, cluster="app", **times))
        return {each.name: each.description for each in self.every(Secret)}

    def every(self, kind):
        with closing(Records(self.file)) as records:
            return records.every(kind)


def test_a_lost_or_older_file_gets_the_copy_but_for_its_new_changes(tmp_path):
    fleet = Fleet(tmp_path, "one")
    fleet.secrets_after(a="1", b="1")
    older = fleet.file.read_bytes()
    fleet.file.unlink()
    assert fleet.secrets_after(b="2") == {"a": "1", "b": "2"}
    fleet.file.write_bytes(older)
    assert fleet.secrets_after() == {"a": "1", "b": "2"}


def test_an_older_archive_brings_nothing_back(tmp_path):
    fleet = Fleet(tmp_path, "one")
    fleet.secrets_after(a="1")
    shutil.copytree(tmp_path / "archive", tmp_path / "older")
    with fleet.running() as records:
        records.drop(records.get(Secret, "a"))
    shutil.copytree(tmp_path / "older", tmp_path / "archive", dirs_exist_ok=True)
    assert fleet.secrets_after() == {}
    fleet.file.unlink()
    assert fleet.secrets_after() == {}


def test_a_second_api_neither_takes_nor_replaces_the_copy(tmp_path):
    first, second = Fleet(tmp_path, "one"), Fleet(tmp_path, "one", owner="elsewhere")
    first.secrets_after(a="1")
    with pytest.raises(BadUsage, match="another AWS API"):
        second.secrets_after(b="2")
    assert [each.name for each in second.every(Secret)] == ["b"]
    first.file.unlink()
    assert first.secrets_after() == {"a": "1"}
    first.file.replace(second.file)  # a directory that moves keeps its copy
    assert second.secrets_after(c="3") == {"a": "1", "c": "3"}


def test_nothing_is_stored_or_replaced_without_the_key(tmp_path):
    with pytest.raises(BadUsage, match="only encrypted"):
        Fleet(tmp_path, "one", key=None).secrets_after(a="1")
    assert not any((tmp_path / "archive").rglob("one"))
    fleet = Fleet(tmp_path, "one")
    fleet.secrets_after()
    fleet.file.unlink()
    with pytest.raises(WrongMasterKey):
        Fleet(tmp_path, "one", key=b"x" * 32).secrets_after(b="1")
    assert fleet.secrets_after() == {"a": "1", "b": "1"}


def test_another_fleets_records_replace_nothing_and_lend_no_rights(tmp_path):
    lost, new = Fleet(tmp_path, "lost"), Fleet(tmp_path, "new", key=b"x" * 32)
    for fleet, names in ((lost, ("app", "admin")), (new, ("admin",))):
        fleet.secrets_after(**dict.fromkeys(names, fleet.name))
        with fleet.running() as records:
            for name in names:
                records.put(IamUser(name=name, display_name=name, path="/", id=name, created_at=0))
                records.put(
                    IamAccessKey(name=fleet.name + name, secret="", user=name, created_at=0)
                )
    with pytest.raises(WrongMasterKey):
        asyncio.run(aws_records.choose(new.archive, "", "new"))
    copy = asyncio.run(aws_records.choose(lost.archive, "", "new"))
    asyncio.run(aws_records.write(new.archive, "new", copy, adopted=True))
    assert new.secrets_after() == {"admin": "new", "app": "lost"}
    assert [each.cluster for each in new.every(Secret)] == ["app", ""]
    assert [each.name for each in new.every(IamAccessKey)] == ["lostapp", "newadmin"]
    assert not asyncio.run(new.aws_records()).HasField("adopted")
