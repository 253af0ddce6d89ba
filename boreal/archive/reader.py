"""Reads what a restore needs of one backup."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncGenerator, Container
from contextlib import aclosing
from typing import NamedTuple, Self

from boreal import engines
from boreal.archive import layout
from boreal.archive.envelope import damaged
from boreal.archive.history import History
from boreal.archive.objects import Archive, parsed, prefetched, settings_name, volumes_of
from boreal.archive.plan import Piece, Plan, plan_for
from boreal.archive.target import find_end
from boreal.engines.former_defaults import migrated
from boreal.errors import DamagedObject, Internal, MissingObject, NewerFormat, WrongMasterKey
from boreal.model.former_majors import engine_of_volume
from boreal.quorum import Lineage
from boreal.rpc.generated import archive_pb2 as pb
from boreal.rpc.generated.storage_pb2 import ImportPagesRequest
from boreal.types import Lsn


class WalChunk(NamedTuple):
    """Up to 16 MiB of WAL, and the lineage of the bytes below its end."""

    start: Lsn
    data: bytes
    lineage: Lineage

    @property
    def end(self) -> Lsn:
        """The LSN after the chunk's last byte."""
        return Lsn(self.start + len(self.data))

    def between(self, start: int, end: int) -> bytes:
        """The chunk's bytes in the LSN range [start, end)."""
        return self.data[start - self.start : end - self.start]


class ObjectReader:
    """Reads and checks the objects of one backup."""

    def __init__(self, archive: Archive, history: History) -> None:
        self._archive = archive
        self._history = history
        # The spec of a clone or a snapshot does not say that it is encrypted.
        self._encrypted = bool(history.record.master_key) or history.record.spec.encrypted

    async def payload(self, name: layout.Name) -> bytes:
        """Read and decode an object of any kind, and return its payload."""
        size_bytes = self._history.index.size_of(name)
        return await self._archive.get(name, size_bytes, encrypted=self._encrypted)

    async def settings(self) -> dict[str, str]:
        """The cluster's settings, as last archived."""
        record = self._history.record
        name = settings_name(record.spec.uid)
        data = await self._archive.decode(name, record.settings, encrypted=self._encrypted)
        settings = dict(parsed(pb.ArchivedSettings, name, data).settings)
        return settings if record.spec.aurora_defaults else migrated(record.spec.engine, settings)

    async def wal(self, piece: Piece) -> WalChunk:
        """Read and check a WAL object, and return the range of it that `piece` selects."""
        name = piece.wal
        wal = parsed(pb.ArchivedWal, name, await self.payload(name))
        data = wal.data
        if len(data) != name.end - name.start:
            raise damaged(str(name), "it does not have the WAL that its name says")
        try:
            lineage = Lineage.of((entry.epoch, entry.start_lsn) for entry in wal.lineage)
            lineage = lineage.below(piece.end)
        except Internal as error:
            raise damaged(str(name), "its lineage is invalid") from error
        data = data[piece.start - name.start : piece.end - name.start]
        return WalChunk(piece.start, data, lineage)

    async def readable_wal(self, piece: Piece) -> WalChunk | None:
        """Read a piece of a WAL object; None if the object is missing or cannot be decoded."""
        try:
            return await self.wal(piece)
        except DamagedObject, MissingObject, NewerFormat, WrongMasterKey:
            return None

    async def image(self, name: layout.Image) -> pb.ArchivedImage:
        """Read the object that describes a base image, without the parts that hold its pages."""
        return parsed(pb.ArchivedImage, name, await self.payload(name))

    async def bundle(self, name: layout.Bundle) -> StoredBundle:
        """Read a bundle's manifest, without its file contents."""
        return StoredBundle(self, name, parsed(pb.ArchivedBundle, name, await self.payload(name)))


class StoredBundle:
    """An archived bundle: its manifest, with a method to read its file contents."""

    def __init__(
        self, objects: ObjectReader, name: layout.Bundle | layout.Image, bundle: pb.ArchivedBundle
    ) -> None:
        self._objects = objects
        self.manifest = bundle.manifest
        self.parts: dict[layout.Name, list[pb.ContentLocation]] = {}
        """The locations of the bundle's file contents, by the object that holds them."""
        for location in bundle.contents:
            part = layout.parse_name(f"{layout.volume_prefix(name.volume)}/{location.part}")
            if part is None:
                raise damaged(str(name), "it names an invalid part")
            self.parts.setdefault(part, []).append(location)
        listed = {file.sha256 for file in self.manifest.files if file.sha256}
        if self.manifest.end_lsn != name.end or listed - {each.sha256 for each in bundle.contents}:
            raise damaged(str(name), "its manifest does not match its name or its contents")

    async def contents(self, skip: Container[bytes] = ()) -> AsyncGenerator[tuple[bytes, bytes]]:
        """Yield (SHA-256, data) for each file content of the bundle whose hash is not in `skip`."""

        async def read(part: layout.Name) -> list[tuple[bytes, bytes]]:
            packed = await self._objects.payload(part)
            return await asyncio.to_thread(_unpack, part, packed, wanted[part])

        wanted = {
            part: [each for each in locations if each.sha256 not in skip]
            for part, locations in self.parts.items()
        }
        async with aclosing(prefetched(read, filter(wanted.get, wanted))) as parts:
            async for contents in parts:
                for content in contents:
                    yield content


def _unpack(
    part: layout.Name, packed: bytes, locations: list[pb.ContentLocation]
) -> list[tuple[bytes, bytes]]:
    contents = [(at.sha256, packed[at.offset : at.offset + at.size_bytes]) for at in locations]
    if any(hashlib.sha256(data).digest() != sha256 for sha256, data in contents):
        raise damaged(str(part), "a content does not match its hash")
    return contents


class BackupReader:
    """Reads one state of a backup: pages as of `image_lsn`, the WAL [start, end), and its bundles.

    Besides the store's errors, which are transient, every read may raise MissingObject,
    DamagedObject, NewerFormat and WrongMasterKey, which are permanent.
    """

    def __init__(
        self,
        objects: ObjectReader,
        record: pb.BackupRecord,
        plan: Plan,
        image: pb.ArchivedImage,
        settings: dict[str, str],
    ) -> None:
        """Wrap a finished restore plan. Callers use `open`, which makes the plan."""
        self._objects = objects
        self._plan = plan
        self._image = image
        self._bundles = {bundle.end: bundle for bundle in plan.bundles}
        self.record = record
        self.settings = settings
        self.system_identifier = image.system_identifier
        self.engine = engine_of_volume(record.spec, plan.volume)
        """The engine name of the volume that is restored."""
        self.start = plan.image.start
        """The LSN at which the restored WAL begins, which is a segment boundary."""
        self.end = plan.end
        """The LSN at which the restored WAL ends, which is a record's end."""
        self.image_lsn = plan.image.lsn
        self.first_bundle_end = plan.image.end
        self.bundle_ends = (plan.image.end, *self._bundles)
        """The end LSNs of the bundles to restore, in ascending order."""
        self.page_bytes = plan.image.page_bytes
        self.wal_bytes = self.end - self.start

    @classmethod
    async def open(cls, archive: Archive, uid: str, *, lsn: int = 0, unix_us: int = 0) -> Self:
        """Open a backup at an LSN, at a time, or by default at its latest state.

        Raises BadUsage if there is no such backup, or the target is outside its windows.
        """
        record = await archive.record(uid)
        history = History(record, await archive.index(volumes_of(record)))
        plan = plan_for(history, lsn=lsn, unix_us=unix_us)
        objects = ObjectReader(archive, history)
        image = await objects.image(plan.image)
        settings = await objects.settings()

        async def read(piece: Piece) -> bytes:
            return (await objects.wal(piece)).data

        if not record.spec.snapshot:
            log = engines.lookup(engine_of_volume(record.spec, plan.volume)).log
            plan = plan.until(await find_end(plan, read, log, unix_us))
        return cls(objects, record, plan, image, settings)

    async def pages(self) -> AsyncGenerator[ImportPagesRequest]:
        """Yield the base image's pages, in ranges of consecutive blocks as they were exported.

        The requests' fields `volume`, `lsn` and `last` are not set.
        """

        async def read(part: layout.Part) -> pb.PageRuns:
            return parsed(pb.PageRuns, part, await self._objects.payload(part))

        image = self._plan.image
        names = map(image.part, range(self._image.content_parts, image.parts))
        async with aclosing(prefetched(read, names)) as parts:
            async for part in parts:
                for run in part.runs:
                    yield run

    async def first_lineage(self) -> Lineage:
        """Read the lineage that is stored with the first WAL object to restore."""
        return (await self._objects.wal(self._plan.pieces[0])).lineage

    async def wal(self, start: Lsn | None = None) -> AsyncGenerator[WalChunk]:
        """Yield the WAL from `start` (by default all of it) to `end`. A chunk may span several
        epochs.
        """
        at = start or self.start
        pieces = (p._replace(start=max(p.start, at)) for p in self._plan.pieces if p.end > at)
        async with aclosing(prefetched(self._objects.wal, pieces)) as chunks:
            async for chunk in chunks:
                yield chunk

    async def bundle(self, end: Lsn) -> StoredBundle:
        """Read the bundle that ends at `end`, which is one of `bundle_ends`."""
        if end == self.first_bundle_end:
            return StoredBundle(self._objects, self._plan.image, self._image.bundle)
        return await self._objects.bundle(self._bundles[end])
