"""Keeps an encrypted copy of the secrets, IAM records and groups in the fleet's archive.

Invariant: the file stores a revision before the archive gets it, and nothing is uploaded before the
archive's copy was read. So a copy with a higher revision proves that the file is new or an older
one, and is merged into it. An older copy changes nothing.

A second AWS API of the fleet has a new file too. Its directory tells it from the copy's owner, and
it neither takes nor replaces that copy.
"""

from __future__ import annotations

import asyncio
import json
import zlib
from dataclasses import dataclass
from typing import Final, NoReturn

from aws_api.rds.context import RdsContext
from aws_api.records import FORMAT, Rows
from boreal.errors import BadUsage, BorealError, NewerFormat
from boreal.observability import logs
from boreal.rpc.generated.replicator_pb2 import AwsRecordCopies, AwsRecords
from boreal.tasks import Backoff
from boreal.threads import in_thread
from boreal.waiting import until_beat_s

_USERS_KINDS: Final = frozenset(
    ("Secret", "Group", "IamUser", "IamGroup", "IamRole", "IamPolicy", "IamAccessKey")
)
"""What users create. Only these make a copy necessary, and go to another fleet."""
_KINDS: Final = _USERS_KINDS | {"Private", "ClusterRoles", "IamSigningKey"}
_CHECK_S: Final = 1.0
_LONGEST_RETRY_S: Final = 30.0

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupRevision:
    """The record of the last revision that the archive may have."""

    name: str = ""
    number: int = 0


def recovered(copy: Rows, at_start: Rows, now: Rows) -> Rows:
    """What to take of the fleet's newer copy: all that no call has changed meanwhile. Pure.

    The service itself makes `Private` records at its start, so those never count as changed.
    """
    return {
        key: body
        for key, body in copy.items()
        if key[0] == "Private" or now.get(key) == at_start.get(key)
    }


def adopted(copy: Rows, now: Rows) -> Rows:
    """What to take of another fleet's copy: the users' records whose names are free. Pure."""
    taken = {}
    for key in sorted(copy.keys() - now.keys()):
        document = json.loads(copy[key])
        if key[0] == "Secret":
            document["cluster"] = ""  # no cluster of this fleet manages it
        # A key must not act as another user who has the same name here.
        is_foreign_key = key[0] == "IamAccessKey" and ("IamUser", document["user"]) in now
        if key[0] in _USERS_KINDS and not is_foreign_key:
            taken[key] = json.dumps(document)
    return taken


class RecordsBackup:
    """Create it before the first call is served."""

    def __init__(self, context: RdsContext, owner: str) -> None:
        """`owner`: see AwsRecords in proto/replicator.proto."""
        self._context = context
        self._owner = owner
        self._records = context.records
        self._at_start: Rows | None = self._records.rows(_KINDS)
        """None once the archive's copy was read."""
        self._archived: Rows | None = None
        self._has_adopted = False

    async def run(self) -> NoReturn:
        """Work until cancelled."""
        backoff, synced, problem = Backoff(_CHECK_S, _LONGEST_RETRY_S), None, ""
        while True:
            try:
                if (version := self._records.version) != synced:
                    await self.synchronize()
            except BorealError as error:
                if error.message != problem:
                    _log.warning("secrets and IAM records are not archived", why=error.message)
                problem = error.message
                await backoff.wait()
            else:
                synced, problem = version, ""
                backoff.reset()
                await asyncio.sleep(until_beat_s(_CHECK_S))

    async def synchronize(self) -> None:
        """Merge what the archive has, the first time; then upload any change. BorealError."""
        deployment = self._context.deployment
        if self._at_start is not None and (self._needs_copy or deployment.has_archive()):
            await self._merge(self._at_start)
            self._at_start = None
        if self._needs_copy and (rows := self._records.rows(_KINDS)) != self._archived:
            if self._archived is None:
                await in_thread(deployment.ensure_master_key)
                await self._read_copies()  # another API may have stored one since the merge
            self._records.put(revision := BackupRevision(number=self._revision + 1))
            listed = json.dumps([(*key, body) for key, body in rows.items()])
            packed = await in_thread(zlib.compress, listed.encode())
            copy = AwsRecords(
                format=FORMAT, revision=revision.number, records=packed, owner=self._owner
            )
            await self._context.control.backups.put_aws_records(copy, has_adopted=self._has_adopted)
            self._archived, self._has_adopted = rows, False

    @property
    def _revision(self) -> int:
        return (self._records.get(BackupRevision, "") or BackupRevision()).number

    @property
    def _needs_copy(self) -> bool:
        return bool(self._revision or self._has_adopted or self._records.rows(_USERS_KINDS))

    async def _read_copies(self) -> AwsRecordCopies:
        copies = await self._context.control.backups.aws_records()
        if copies.own.revision > self._revision and copies.own.owner != self._owner:
            raise BadUsage(
                "the archive has the records of another AWS API of this fleet, whose --data-dir is "
                f"{copies.own.owner or 'that of the fleet'}. To take its place, use that path"
            )
        return copies

    async def _merge(self, at_start: Rows) -> None:
        copies, records = await self._read_copies(), self._records
        with records.transaction():
            if copies.own.revision > self._revision:
                records.put_rows(recovered(_rows(copies.own), at_start, records.rows(_KINDS)))
                records.put(BackupRevision(number=copies.own.revision))
                _log.warning("secrets and IAM records were recovered from the archive")
            if copies.HasField("adopted"):
                records.put_rows(adopted(_rows(copies.adopted), records.rows(_KINDS)))
                self._has_adopted = True
        self._context.changed.set()


def _rows(copy: AwsRecords) -> Rows:
    if copy.format != FORMAT:
        raise NewerFormat(
            f"the archived AWS records have format {copy.format}, and this release reads {FORMAT}; "
            "run the release that wrote them"
        )
    return {(kind, name): body for kind, name, body in json.loads(zlib.decompress(copy.records))}
