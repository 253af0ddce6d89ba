"""Goal: lost records come back from the archive, and no older state replaces a newer one.

Method: real record files and a real archive in a directory, without the calls in between.
"""

import asyncio
import base64
import json
import os
import shutil
from contextlib import closing, contextmanager
from types import SimpleNamespace

import pytest

from aws_api.iam.entities import IamAccessKey, IamGroup, IamPolicy, IamRole, IamUser
from aws_api.names import ACCOUNT
from aws_api.rds.context import Deployment
from aws_api.records import Records, Secret
from aws_api.records_backup import SETTLE_S, VERIFY_EVERY_S, RecordsBackup
from aws_api.regions.account import AccountRecords
from boreal.archive import aws_records
from boreal.archive.objects import Archive
from boreal.archive.store import Store
from boreal.errors import BadUsage, WrongMasterKey
from boreal.rpc.generated.replicator_pb2 import AwsRecordCopies
from boreal.security.encryption import Keys


class Fleet:
    def __init__(self, home, name, key=bytes(32), owner=""):
        self.name, self.owner, self.file = name, owner, home / (owner or name)
        self.key, self.listing, self.now = key, SimpleNamespace(), 0.0
        self.linked, self.reports = [], []
        self.use_archive(home / "archive")

    def use_archive(self, directory):
        directory.mkdir(exist_ok=True)
        self.archive = Archive(Store(directory.as_uri()), Keys(key=self.key))
        self.listing.archive_url = directory.as_uri()

    async def report_aws_records(self, problem):
        self.reports.append(problem)

    def step(self, after_s=0.0):
        self.now += after_s
        return asyncio.run(self.backup.step())

    def put(self, *made):
        with self.running() as records:
            for each in made:
                records.put(each)

    def adopt(self, other):
        """Returns the warnings."""
        copy = asyncio.run(other.aws_records()).own
        asyncio.run(aws_records.write(self.archive, self.name, copy, adopted=True))
        self.put()
        return list(asyncio.run(self.aws_records()).own.left_out)

    def names(self, *kinds):
        return {each.name for kind in kinds for each in self.every(kind)}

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
                watched=SimpleNamespace(listing=self.listing),
                account=SimpleNamespace(
                    records=lambda: AccountRecords([records, *self.linked], records)
                ),
            )
            self.backup = RecordsBackup(context, self.owner, lambda: self.now)
            yield records
            asyncio.run(self.backup.synchronize())

    def secrets_after(self, **changes):
        with self.running() as records:
            for name, text in changes.items():
                times = {"created_at": 0, "changed_at": 0}
                records.put(Secret(name=name, arn=name, description=text, cluster="app", **times))
        return {each.name: each.description for each in self.every(Secret)}

    def every(self, kind):
        with closing(Records(self.file)) as records:
            return records.every(kind)


def secret(name, suffix="aaaaaa", text=""):
    arn = f"arn:aws:secretsmanager:us-east-1:{ACCOUNT}:secret:{name}-{suffix}"
    return Secret(name=name, arn=arn, description=text, created_at=0, changed_at=0)


def entity(kind, name, origin, **fields):
    if kind is IamRole:
        fields |= {"trust": "", "trusted_ids": {}, "max_session_s": 0}
    elif kind is IamPolicy:
        fields = {"versions": {"v1": {"document": allowing(fields.get("resource", "*"))}}}
    return kind(name=name, display_name=name, path="/", id=origin + name, created_at=0, **fields)


def allowing(resource):
    statement = {"Effect": "Allow", "Action": "*", "Resource": resource}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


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


def test_a_recovered_record_never_refers_to_a_namesake(tmp_path):
    lost, new = Fleet(tmp_path, "lost"), Fleet(tmp_path, "new")
    iam, secrets = f"arn:aws:iam::{ACCOUNT}:", f"arn:aws:secretsmanager:*:{ACCOUNT}:secret:"
    namesakes = {IamGroup: "devs", IamPolicy: "rights", IamRole: "deploy"}
    refused = [
        entity(IamUser, "member", "lost", groups=["devs"]),
        entity(IamUser, "holder", "lost", attached=[f"{iam}policy/Rights"]),
        entity(IamRole, "holding-role", "lost", attached=[f"{iam}policy/rights"]),
        entity(IamGroup, "holders", "lost", attached=[f"{iam}policy/rights"]),
        entity(IamUser, "of-holders", "lost", groups=["holders"]),
        entity(IamUser, "of-a-linked-name", "lost", groups=["linked"]),
        entity(IamUser, "of-an-unknown-group", "lost", groups=["admins"]),
        entity(IamUser, "assuming", "lost", inline={"p": allowing(f"{iam}role/deploy")}),
        entity(IamPolicy, "reading", "lost", resource=f"{secrets}app-*"),
        entity(IamRole, "reader", "lost", attached=[f"{iam}policy/reading"]),
        IamAccessKey(name="refused", secret="", user="member", created_at=0),
    ]
    taken = [
        entity(IamPolicy, "all-roles", "lost", resource=f"{iam}role/*"),
        entity(IamPolicy, "former-secret", "lost", resource=f"{secrets}app-aaaaaa"),
        entity(IamGroup, "free", "lost", attached=[f"{iam}policy/all-roles"]),
        entity(IamUser, "plain", "lost", groups=["free"], attached=["arn:aws:iam::aws:policy/A"]),
        IamAccessKey(name="taken", secret="", user="plain", created_at=0),
    ]
    lost.put(*(entity(kind, name, "lost") for kind, name in namesakes.items()), secret("app"))
    lost.put(entity(IamGroup, "linked", "lost"), *refused, *taken)
    new.put(*(entity(kind, name, "new") for kind, name in namesakes.items()))
    new.put(entity(IamGroup, "admins", "new"), secret("app", "bbbbbb"))
    kinds = (*namesakes, IamUser, IamAccessKey)
    before = new.names(*kinds)
    with closing(Records(tmp_path / "linked")) as linked:
        linked.put(entity(IamGroup, "linked", "linked"))
        new.linked = [linked]
        warnings = new.adopt(lost)
        assert new.names(*kinds) - before == {each.name for each in taken}
        assert "the user member was left out: it needs the original group devs" in warnings
        assert all(any(f" {x.name} was left out" in each for each in warnings) for x in refused)

        with new.running() as records:
            records.drop(records.get(IamGroup, "devs"))
        assert not [each for each in new.adopt(lost) if "plain" in each or "member" in each]
        assert {"member", "refused"} <= new.names(*kinds)


def test_no_user_joins_a_later_group_of_the_same_fleet(tmp_path):
    fleet = Fleet(tmp_path, "one")
    former = entity(IamUser, "former", "1", groups=["devs"])
    fleet.put(entity(IamGroup, "devs", "1"), former)
    older = fleet.file.read_bytes()
    with fleet.running() as records:
        records.drop(former)
    fleet.put(entity(IamGroup, "devs", "2"), entity(IamUser, "present", "2", groups=["devs"]))
    fleet.file.write_bytes(older)
    fleet.put(entity(IamUser, "other", "3"))
    assert fleet.names(IamUser) == {"present", "other"}
    fleet.file.unlink()
    fleet.put(entity(IamGroup, "devs", "3"))
    assert fleet.names(IamUser) == {"other"}


def test_a_new_or_emptied_archive_gets_the_copy_without_a_change(tmp_path):
    fleet = Fleet(tmp_path, "one")
    fleet.put(secret("a"))
    with fleet.running():
        assert fleet.step()
        assert fleet.step()
        fleet.use_archive(tmp_path / "second")
        assert fleet.step()
        assert asyncio.run(fleet.aws_records()).HasField("own")
        shutil.rmtree(tmp_path / "second" / "aws")
        assert fleet.step(VERIFY_EVERY_S)
        assert (tmp_path / "second/aws/one").exists()
        (tmp_path / "second/aws/one").write_text("damaged")
        assert fleet.step(VERIFY_EVERY_S)
        copies = asyncio.run(fleet.aws_records())
        assert copies.HasField("own")
        assert fleet.step(VERIFY_EVERY_S)
        assert asyncio.run(fleet.aws_records()) == copies
    fleet.file.unlink()
    fleet.use_archive(tmp_path / "empty")
    with fleet.running():
        assert fleet.step()
        fleet.use_archive(tmp_path / "second")
    assert fleet.names(Secret) == {"a"}


def test_a_copy_that_stays_behind_is_reported(tmp_path):
    fleet = Fleet(tmp_path, "one")
    large = secret("large", text=base64.b64encode(os.urandom(8 << 20)).decode())
    with fleet.running() as records:
        assert fleet.step()
        records.put(secret("small"))
        fleet.archive, with_key = Fleet(tmp_path, "one", key=None).archive, fleet.archive
        assert not fleet.step()
        assert fleet.reports == [""]
        fleet.archive = with_key
        records.put(large)
        assert not fleet.step(SETTLE_S)
        assert "the limit is 8 MiB" in fleet.reports[-1]
        records.drop(large)
        assert fleet.step()
        assert fleet.reports[-1] == ""
