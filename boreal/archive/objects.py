"""Typed access to an archive's objects."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping
from contextlib import aclosing
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError, Message

from boreal.archive import key_history, layout
from boreal.archive.envelope import Envelope, damaged
from boreal.archive.index import Entry, Index
from boreal.archive.store import Store
from boreal.errors import BadUsage, DamagedObject, MissingObject, NewerFormat, WrongMasterKey
from boreal.rpc.generated.archive_pb2 import BackupRecord
from boreal.security.encryption import Keys

PREFETCH: Final = 4
"""How many objects are read concurrently, each of up to 16 MiB."""


class Records(NamedTuple):
    """All backup records of an archive."""

    readable: list[BackupRecord]
    """The records that could be read, oldest first."""
    problems: list[str]
    """An error message for each record that cannot be read, with its name."""


class Archive:
    """Reads and writes an archive's objects in a store, with the master key that encrypts them.

    Besides the store's errors, a read raises MissingObject, DamagedObject, NewerFormat and
    WrongMasterKey. Compression and encryption run in threads.
    """

    def __init__(self, store: Store, keys: Keys | None = None) -> None:
        self.store = store
        self.envelope = Envelope(keys or Keys())
        self._has_stored_key_history = False

    @property
    def url(self) -> str:
        """The archive's URL, which contains no secret."""
        return self.store.url

    @property
    def new_archive_advice(self) -> str:
        """Advice, for an error message, on starting a new archive when a backup must not be
        continued.
        """
        return (
            f"`boreal up --archive {self.url}/continued` (in containers: BOREAL_ARCHIVE) begins "
            "new backups there, and leaves the old ones as they are"
        )

    async def put(self, name: layout.Name | str, payload: bytes, *, encrypt: bool) -> int:
        """Write an object, and return its stored size."""
        stored = await asyncio.to_thread(self.envelope.encode, str(name), payload, encrypt=encrypt)
        await self.store.put(str(name), stored)
        return len(stored)

    async def get(
        self, name: layout.Name | str, size_bytes: int = 0, *, encrypted: bool = False
    ) -> bytes:
        """Read an object's payload. See `Store.get` and `Envelope.decode`."""
        stored = await self.store.get(str(name), size_bytes)
        return await self.decode(str(name), stored, encrypted=encrypted)

    async def decode(self, name: str, stored: bytes, *, encrypted: bool) -> bytes:
        """Decode a stored object into its payload, even if it was written before a key rotation."""
        return await self._with_key(lambda: self.envelope.decode(name, stored, encrypted=encrypted))

    async def has_key(self, fingerprint: str) -> bool:
        """Whether `fingerprint` identifies the master key, or a former key that it has replaced."""
        try:
            await self._with_key(lambda: self.envelope.require_key(self.url, fingerprint))
        except WrongMasterKey:
            return False
        return True

    async def _with_key[T](self, work: Callable[[], T]) -> T:
        """Run `work` in a thread. If it lacks a master key, load the archive's key history and
        retry.
        """
        try:
            return await asyncio.to_thread(work)
        except WrongMasterKey:
            if not self.envelope.keys:
                raise
        history, damage = {}, None
        for rotation in await key_history.rotations(self.store):
            name = f"{key_history.PREFIX}/{rotation}"
            try:
                history[rotation] = self.envelope.decode(name, await self.store.get(name))
            except DamagedObject as error:  # it may be another fleet's
                damage = error
        self.envelope.key_history = history
        try:
            return await asyncio.to_thread(work)
        except WrongMasterKey as error:
            raise damage or error from None

    async def put_key_history(self, history: Mapping[str, bytes]) -> None:
        """Store former master keys, each wrapped by its successor, so that the newest key alone
        opens every object.
        """
        for rotation, wrapped in history.items():
            await self.put(f"{key_history.PREFIX}/{rotation}", wrapped, encrypt=False)

    async def store_key_history(self) -> None:
        """Store the history of the present master key in the archive, unless that was already
        done.
        """
        keys = self.envelope.keys
        if not keys or self._has_stored_key_history:
            return
        try:
            history = await asyncio.to_thread(keys.history)
        except BadUsage:  # a fleet has no key before its first use; a backup that needs it says so
            return
        await self.put_key_history(history)
        self._has_stored_key_history = True

    async def index(self, volumes: Iterable[str] | None = None) -> Index:
        """List the objects of some volumes, or of all.

        Read the backup records first: all that they refer to is then in the listing.
        """
        index = Index()
        prefixes = [layout.VOLUMES] if volumes is None else map(layout.volume_prefix, volumes)
        for prefix in prefixes:
            async for text, size_bytes, modified_unix_us in self.store.list(prefix):
                if name := layout.parse_name(text):
                    index.add(name, Entry(size_bytes, modified_unix_us))
                else:
                    index.others[text] = Entry(size_bytes, modified_unix_us)
        return index

    async def find_record(self, uid: str) -> BackupRecord | None:
        """A backup's record; None if there is none."""
        name = layout.record_name(uid)
        try:
            record = parsed(BackupRecord, name, await self.get(name))
        except MissingObject:
            return None
        valid = all(layout.IDENTIFIER.fullmatch(volume.volume_id) for volume in record.volumes)
        if record.spec.uid != uid or not valid:
            raise damaged(name, "it names an invalid backup or volume")
        return record

    async def record(self, uid: str) -> BackupRecord:
        """A backup's record. Raises BadUsage if there is none."""
        record = await self.find_record(uid)
        if record is None:
            raise BadUsage(f"{self.url} has no backup {uid}: `boreal backups` lists what it has")
        return record

    async def put_record(self, record: BackupRecord) -> None:
        """Create or replace a backup's record."""
        name = layout.record_name(record.spec.uid)
        await self.put(name, record.SerializeToString(), encrypt=False)

    async def records(self) -> Records:
        """Read every backup record."""

        async def read(uid: str) -> BackupRecord | str | None:
            try:
                return await self.find_record(uid)
            except (DamagedObject, NewerFormat) as error:
                return error.message

        names = [stored.name.partition("/")[2] async for stored in self.store.list(layout.BACKUPS)]
        async with aclosing(prefetched(read, filter(layout.IDENTIFIER.fullmatch, names))) as reads:
            found = [each async for each in reads]
        readable = [each for each in found if isinstance(each, BackupRecord)]
        readable.sort(key=lambda record: (record.spec.created_unix_ms, record.spec.uid))
        return Records(readable, [each for each in found if isinstance(each, str)])


def parsed[M: Message](kind: type[M], name: layout.Name | str, payload: bytes) -> M:
    """Parse an object's payload as a protobuf message. Raises DamagedObject."""
    try:
        return kind.FromString(payload)
    except DecodeError as error:
        raise damaged(str(name), f"it is no {kind.__name__}") from error


def volumes_of(*records: BackupRecord) -> list[str]:
    """The ids of the volumes that the records name, each once."""
    return sorted({volume.volume_id for record in records for volume in record.volumes})


def settings_name(uid: str) -> str:
    """The object name under which the settings inside a backup's record are checksummed and
    encrypted.
    """
    return f"{layout.record_name(uid)}#settings"


async def prefetched[I, T](
    read: Callable[[I], Awaitable[T]], items: Iterable[I]
) -> AsyncGenerator[T]:
    """Yield `read(item)` for each item in order, with up to PREFETCH reads under way."""
    running: deque[asyncio.Future[T]] = deque()
    try:
        for item in items:
            running.append(asyncio.ensure_future(read(item)))
            if len(running) >= PREFETCH:
                yield await running.popleft()
        while running:
            yield await running.popleft()
    finally:
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
