"""Small backups for the archive's tests, written by the real writer."""

from __future__ import annotations

import hashlib

from boreal.archive.history import DAY_US
from boreal.archive.store import StoredObject
from boreal.archive.writer import BackupWriter
from boreal.errors import ArchiveUnreachable, MissingObject
from boreal.quorum import Lineage
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.common_pb2 import RelationFork
from boreal.rpc.generated.replicator_pb2 import ArchivedVolume, BackupTask
from boreal.rpc.generated.storage_pb2 import BundleFile, BundleManifest, ImportPagesRequest
from boreal.types import WAL_SEGMENT_BYTES

FLEET = "fleet-1"
START = WAL_SEGMENT_BYTES
BEGIN_US = 20_000 * DAY_US
LINEAGE = Lineage.of([(1, START - 8)])
PAGES = [
    ImportPagesRequest(fork=RelationFork(relation=1), pages=b"a secret row".ljust(8192)),
    ImportPagesRequest(fork=RelationFork(relation=2)),
    ImportPagesRequest(fork=RelationFork(relation=3), first_block=7, left_out=True),
]


class MemoryStore:
    """A `Store` with a clock of the test's, whose deletions can stop halfway."""

    url = "memory://"

    def __init__(self):
        self.objects = {}
        self.now_us = BEGIN_US
        self.deletions_left = None

    async def put(self, name, data):
        self.objects[name] = (data, self.now_us)

    async def get(self, name, size_bytes=0):
        if name not in self.objects:
            raise MissingObject(f"{name} is missing")
        return self.objects[name][0]

    async def list(self, prefix):
        for name, (data, modified_us) in sorted(self.objects.items()):
            if name.startswith(f"{prefix}/"):
                yield StoredObject(name, len(data), modified_us)

    async def delete(self, names):
        for name in sorted(names, key=lambda name: hashlib.sha256(name.encode()).digest()):
            if self.deletions_left == 0:
                raise ArchiveUnreachable("the store is gone")
            if self.deletions_left is not None:
                self.deletions_left -= 1
            self.objects.pop(name, None)

    def named(self, kind):
        return sorted(name for name in self.objects if f"/{kind}/" in name)


def task_of(uid="shop", *, days=1, volume="vol-1", **spec):
    return BackupTask(
        spec=ClusterSpec(
            uid=uid, name=uid, backup_retention_days=days, aurora_defaults=True, **spec
        ),
        settings={"archive_note": "a secret setting"},
        volumes=[ArchivedVolume(volume_id=volume, from_unix_ms=BEGIN_US // 1000)],
    )


async def same_history(chunk):
    """A `HasWal` for tests without storage nodes."""
    return True


def bundle_of(redo, end):
    """A manifest with a directory, a file that never changes and one that does; its contents."""
    files = {"same": b"a secret file", "control": b"control %d" % end}
    contents = {hashlib.sha256(data).digest(): data for data in files.values()}
    manifest = BundleManifest(redo_lsn=redo, end_lsn=end, files=[BundleFile(path="base")])
    for path, sha256 in zip(files, contents, strict=True):
        manifest.files.add(path=path, sha256=sha256)

    async def content(sha256):
        return contents[sha256]

    return manifest, content


async def put_image(writer: BackupWriter, volume, redo, end, unix_us):
    async def exported():
        yield ImportPagesRequest(fork=PAGES[0].fork, pages=PAGES[0].pages, more=PAGES[1:])
        yield ImportPagesRequest(last=True)

    await writer.put_image(
        volume, *bundle_of(redo, end), exported(), system_identifier=4711, unix_us=unix_us
    )
