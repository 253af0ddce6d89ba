"""The bundle store: the files that an instance needs besides pages and WAL, content-addressed.

`contents/<sha256>` holds one file, `manifests/<end LSN>-<epoch>` lists the files of one bundle, and
`slots/newest` holds the writer's replication slots. Everything is synced before it is acknowledged
and verified when it is read. Methods block on the disk: call them from a worker thread, never on
the event loop that acknowledges appends.

In an encrypted volume each file is one encrypted block (boreal.security.encryption), and content
names do not reveal their hashes.
"""

from __future__ import annotations

import hashlib
import math
import os
import re
import shutil
import threading
import time
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Self

from google.protobuf.message import DecodeError
from google_crc32c import value

from boreal.errors import CorruptData, MalformedRequest, NoBundle, OversizeRequest
from boreal.rpc.generated import storage_pb2
from boreal.security.encryption import NO_CIPHER, VolumeCipher
from boreal.system.files import sync_directory
from boreal.types import KEPT_BUNDLES, Lsn, format_lsn
from storage_node.disk import is_damage, write_durably
from storage_node.log.retention import (
    THINNED_BYTES,
    BacktrackWindow,
    bundles_for_backup,
    bundles_for_window,
    bundles_to_keep,
    count_within_age,
)

MAX_CONTENT_BYTES = 64 * 1024 * 1024
"""The maximum size of one stored content, which is held in memory while it is stored or read.
Larger files are sent in pieces.
"""
_FREE_BYTES = 2 * 1024**3
"""The free disk space below which no WAL is retained for backups, provided that it is also less
than a tenth of the disk.
"""
_HOLD_S = 600
"""How long a bundle is held for a branch at most. That is longer than a branch takes, and keeps a
control plane that is down from holding back the GC horizon.
"""
_HASH_BYTES = 32
_CRC_BYTES = 4
_MANIFEST = re.compile(r"[0-9A-F]{16}-[0-9A-F]{16}")


@dataclass(frozen=True, slots=True, kw_only=True)
class OldestBundle:
    """The start of the restore window. All zeros if there is no bundle, or one is damaged."""

    redo: Lsn
    """The lowest redo LSN of any bundle."""
    end: Lsn
    """The end of the oldest bundle: the earliest restorable LSN."""
    unix_s: float
    """The earliest restorable time, rounded up to a second; 0 if unknown."""


_NOTHING = OldestBundle(redo=Lsn(0), end=Lsn(0), unix_s=0.0)


class BundleStore:
    """Stores the bundles of one volume on disk, and expires the old ones.

    Invariant: every content that a kept manifest lists is stored. Putting a manifest deletes
    unlisted contents, so bundles must be stored one at a time, as a volume's only writer does. A
    copy from a peer that loses its contents in that way fails, and is repeated.
    """

    def __init__(
        self,
        directory: Path,
        cipher: VolumeCipher = NO_CIPHER,
        read_file: Callable[[Path], bytes] = Path.read_bytes,
    ) -> None:
        self._cipher = cipher
        self._read_file = read_file
        self.suspect = False
        """Whether a read has found damage in the store. The scrubber clears this flag."""
        self._contents = directory / "contents"
        self._manifests = directory / "manifests"
        self._slots = directory / "slots" / "newest"
        self.history_bytes = 0
        """How much WAL before the newest bundle stays restorable. The newest few bundles always
        stay.
        """
        self.history_s = math.inf
        """The maximum age of the bundles that are kept for `history_bytes`, except for the one
        needed to restore to that age.
        """
        self.window = BacktrackWindow()
        """The cluster's backtrack window, for which bundles are kept as well."""
        self._shortened_marker = self._manifests / "shortened"
        self.is_shortened = self._shortened_marker.exists()
        """Whether part of the backtrack window was given up because of its size limit. Read
        only.
        """
        self._applied: tuple[BacktrackWindow, int] | None = None
        """The backtrack window that the last expiry applied, and the WAL that the kept bundles
        span.
        """
        self.reclaim_lsn = Lsn(0)
        """A request to delete all but the newest few bundles, once, when those are past this LSN; 0
        if there is no request.
        """
        self.backup_lsn: Lsn | None = None
        """The LSN from which the volume stays restorable for continuous backup; None if nothing is
        retained for it.
        """
        self.backup_bytes = 0
        """The most WAL before the newest bundle that is retained for continuous backup."""
        self.branch_lsns: Collection[int] = ()
        """The newest bundle up to each of these LSNs is kept, for a missed branch."""
        self._oldest: OldestBundle | None = None
        self._inventory: tuple[int, storage_pb2.BundleInventory] | None = None
        """The cached inventory, and the value of `_changes` before it was read."""
        self._changes = 0
        self._held: dict[str, tuple[float, set[int]]] = {}
        """The bundles held for each branch that is being made: the hold's deadline, and their end
        LSNs.
        """
        self._changing = threading.Lock()
        """The lock for changes to the store. Without it, one worker thread could delete a content
        that another is about to list.
        """

    @classmethod
    def create(cls, directory: Path, cipher: VolumeCipher = NO_CIPHER) -> Self:
        """Make an empty store. The caller syncs the parent of `directory`."""
        store = cls(directory, cipher)
        store._contents.mkdir(parents=True)
        store._manifests.mkdir()
        sync_directory(directory)
        return store

    @property
    def oldest(self) -> OldestBundle:
        """The start of the restore window. Cached."""
        if self._oldest is None:
            try:
                manifests = [self.read_manifest(path) for path in self.manifest_files()]
            except CorruptData:
                return _NOTHING
            self._oldest = _oldest(manifests)
        return self._oldest

    @property
    def inventory(self) -> storage_pb2.BundleInventory:
        """The stored bundles, and the version of the slots. Cached.

        Damaged slots count as none, and a store that cannot be read as empty.
        """
        changes = self._changes
        if self._inventory is None or self._inventory[0] != changes:
            found = storage_pb2.BundleInventory()
            try:
                for end, epoch in map(end_and_epoch, self.manifest_files()):
                    found.bundles.add(end_lsn=end, epoch=epoch)
                with suppress(CorruptData):
                    slots = self.slots()
                    found.slots_epoch, found.slots_revision = slots.epoch, slots.revision
            except OSError:  # one volume's disk error must not end the polls of all volumes
                return storage_pb2.BundleInventory()
            self._inventory = changes, found
        return self._inventory[1]

    def manifest_files(self) -> list[Path]:
        """The paths of the stored manifests, newest first."""
        return [path for _, path in self._newest_first()]

    def missing(self, hashes: Iterable[bytes]) -> list[bytes]:
        """Return those of the SHA-256 `hashes` whose file content is not in the bundle store."""
        return [digest for digest in hashes if not self._content(digest).exists()]

    def receive(self, digest: bytes) -> IncomingContent:
        """Begin to store the file content whose SHA-256 is `digest`."""
        return IncomingContent(self._content(digest), digest, self._cipher, self._changing)

    def read(self, digest: bytes) -> bytes:
        """Read and verify the file content whose SHA-256 is `digest`.

        Raises NoBundle if it is not stored, or CorruptData if it does not match.
        """
        path = self._content(digest)
        try:
            data = self._cipher.try_decrypt(self._stored(path), _content_aad(digest))
        except FileNotFoundError as error:
            raise NoBundle(f"no content {digest.hex()} is stored here") from error
        if data is None or hashlib.sha256(data).digest() != digest:
            raise self._damaged(path, "does not match its hash")
        return data

    def put_manifest(self, manifest: storage_pb2.BundleManifest) -> None:
        """Publish a bundle durably, then garbage-collect old ones."""
        with self._change():
            self._publish(manifest)
            if kept := self._expire():
                self._delete_unlisted(kept)

    def put_missed(self, manifest: storage_pb2.BundleManifest, branch: str = "") -> None:
        """Publish a bundle that was copied from a peer, and hold it for `branch` if one is named.

        No content is deleted, as the writer may be storing a bundle too. Raises NoBundle if the
        bundle is older than all others here, since the GC horizon may have passed it.
        """
        with self._change():
            ends = [end for end, _ in self._newest_first()]
            if manifest.end_lsn < min(ends, default=0):
                raise NoBundle(
                    f"the state of {format_lsn(manifest.end_lsn)} is no longer kept here"
                )
            if not self._manifest_file(manifest).exists():
                self._publish(manifest)
            if branch:
                self._hold(branch, manifest.end_lsn)
            self._expire()

    def _publish(self, manifest: storage_pb2.BundleManifest) -> None:
        missing = self.missing(file.sha256 for file in manifest.files if file.sha256)
        if missing:
            raise MalformedRequest(
                f"{len(missing)} contents of the bundle are not stored here; put them first"
            )
        body, path = manifest.SerializeToString(deterministic=True), self._manifest_file(manifest)
        write_durably(path, self._checked(body, path.name))

    def _manifest_file(self, manifest: storage_pb2.BundleManifest) -> Path:
        return self._manifests / f"{manifest.end_lsn:016X}-{manifest.epoch:016X}"

    @contextmanager
    def _change(self) -> Iterator[None]:
        """Lock the store for a change to its manifests or slots, which outdates the inventory."""
        with self._changing:
            try:
                yield
            finally:
                self._changes += 1

    @property
    def is_expiry_due(self) -> bool:
        """Whether the backtrack window has shrunk since the last expiry, so that `expire` should
        run.
        """
        if self._applied is None:
            return self.window.seconds < math.inf
        before, kept_bytes = self._applied
        limit_bytes = max(self.window.limit_bytes, 0) + THINNED_BYTES
        is_tighter = limit_bytes < min(kept_bytes, before.limit_bytes)
        return is_tighter or self.window.seconds < before.seconds

    def expire(self) -> None:
        """Delete the manifests of expired bundles now. Their contents are deleted when the next
        bundle is stored.
        """
        with self._change():
            self._expire()

    def manifest(self, max_end_lsn: Lsn) -> storage_pb2.BundleManifest:
        """Read the manifest of the newest bundle that ends at or below `max_end_lsn` (0: no bound).

        Raises NoBundle if there is none, or CorruptData if it does not match its checksum.
        """
        for end, path in self._newest_first():
            if not max_end_lsn or end <= max_end_lsn:
                return self.read_manifest(path)
        bound = f" at or below {format_lsn(max_end_lsn)}" if max_end_lsn else ""
        raise NoBundle(f"no bundle{bound} is stored here")

    def hold(self, branch: str, max_end_lsn: Lsn) -> Lsn:
        """Keep the newest bundle up to `max_end_lsn` from expiring, for `branch`; return its end
        LSN.

        The hold lasts until `release_except` ends it, or it times out.
        """
        with self._changing:
            end = Lsn(self.manifest(max_end_lsn).end_lsn)
            self._hold(branch, end)
        return end

    def _hold(self, branch: str, end: int) -> None:
        _, ends = self._held.setdefault(branch, (time.monotonic() + _HOLD_S, set()))
        ends.add(end)

    def release_except(self, branches: Container[str]) -> None:
        """Release the bundles held for any branch that is not in `branches`.

        It does not block, and no call of `hold` may be running.
        """
        self._held = {branch: held for branch, held in self._held.items() if branch in branches}

    def share(
        self, end: Lsn, directory: Path, cipher: VolumeCipher = NO_CIPHER
    ) -> storage_pb2.BundleManifest:
        """Create a store in `directory` that holds only the bundle which ends at `end`.

        Contents are hard-linked, or copied if either store is encrypted. Raises NoBundle or
        CorruptData.
        """
        with self._changing:
            manifest = self.manifest(end)
            if manifest.end_lsn != end:
                raise NoBundle(f"no bundle that ends at {format_lsn(end)} is stored here")
            digests = {file.sha256 for file in manifest.files if file.sha256}
            other = BundleStore.create(directory, cipher)
            if self._cipher.encrypted or cipher.encrypted:
                for digest in digests:
                    incoming = other.receive(digest)
                    incoming.add(self.read(digest))
                    incoming.finish()
                other.put_manifest(manifest)
            else:
                other.link(manifest, {digest: self._content(digest) for digest in digests})
        return manifest

    def link(self, manifest: storage_pb2.BundleManifest, contents: Mapping[bytes, Path]) -> None:
        """Durably add a bundle whose contents are hard links to existing files."""
        for digest, file in contents.items():
            os.link(file, self._content(digest))
        sync_directory(self._contents)
        self.put_manifest(manifest)

    def put_slots(self, slots: storage_pb2.ReplicationSlots) -> None:
        """Durably store a writer's replication slots, unless newer ones are stored."""
        with self._change():
            kept = self.slots()
            if (slots.epoch, slots.revision) > (kept.epoch, kept.revision):
                if not self._slots.parent.exists():
                    self._slots.parent.mkdir()
                    sync_directory(self._slots.parent.parent)
                body = slots.SerializeToString(deterministic=True)
                write_durably(self._slots, self._checked(body, self._slots.name))

    def slots(self) -> storage_pb2.ReplicationSlots:
        """Read the stored replication slots; empty if there are none. Raises CorruptData if
        damaged.
        """
        try:
            body = self._body(self._slots)
        except FileNotFoundError:
            return storage_pb2.ReplicationSlots()
        return storage_pb2.ReplicationSlots.FromString(body)

    def restore_slots(self, slots: storage_pb2.ReplicationSlots) -> None:
        """Durably replace damaged slots, unless newer ones were stored meanwhile."""
        with self._change():
            with suppress(CorruptData):
                slots = max(self.slots(), slots, key=lambda each: (each.epoch, each.revision))
            body = slots.SerializeToString(deterministic=True)
            write_durably(self._slots, self._checked(body, self._slots.name))

    def restore_manifest(self, path: Path, manifest: storage_pb2.BundleManifest) -> None:
        """Durably replace a damaged manifest, unless its bundle was deleted meanwhile."""
        with self._changing:
            if path.exists():
                body = manifest.SerializeToString(deterministic=True)
                write_durably(path, self._checked(body, path.name))
                self._oldest = None

    def restore_content(self, digest: bytes, chunks: Iterable[bytes]) -> None:
        """Durably replace a damaged content. Raises MalformedRequest if `chunks` do not match its
        hash.
        """
        incoming = self.receive(digest)
        for chunk in chunks:
            incoming.add(chunk)
        incoming.finish()

    def delete(self, paths: Iterable[Path]) -> None:
        """Durably delete the manifests at `paths`. Their contents are deleted when the next bundle
        is stored.
        """
        with self._change():
            for path in paths:
                path.unlink(missing_ok=True)
            sync_directory(self._manifests)
            self._oldest = None

    def _content(self, digest: bytes) -> Path:
        if len(digest) != _HASH_BYTES:
            raise MalformedRequest(f"a SHA-256 has {_HASH_BYTES} bytes, not {len(digest)}")
        return self._contents / self._cipher.name(digest)

    def read_manifest(self, path: Path) -> storage_pb2.BundleManifest:
        """Read one manifest file. Raises CorruptData if it does not match its checksum."""
        body = self._body(path)
        try:
            return storage_pb2.BundleManifest.FromString(body)
        except DecodeError as error:
            raise self._damaged(path, "is not a manifest") from error

    def _checked(self, body: bytes, name: str) -> bytes:
        return self._cipher.encrypt(_checked(body), b"bundles/" + name.encode())

    def _body(self, path: Path) -> bytes:
        data = self._cipher.try_decrypt(self._stored(path), b"bundles/" + path.name.encode())
        body = data[_CRC_BYTES:] if data else b""
        if data != _checked(body):
            raise self._damaged(path, "does not match its checksum")
        return body

    def _stored(self, path: Path) -> bytes:
        try:
            return self._read_file(path)
        except OSError as error:
            if isinstance(error, FileNotFoundError) or not is_damage(error):
                raise
            raise self._damaged(path, f"cannot be read ({error.strerror})") from error

    def _damaged(self, path: Path, what: str) -> CorruptData:
        self.suspect = True
        return CorruptData(f"{path} {what}; take it from another storage node")

    def _newest_first(self) -> list[tuple[int, Path]]:
        found = [
            (*end_and_epoch(path), path)
            for path in self._manifests.iterdir()
            if _MANIFEST.fullmatch(path.name)
        ]
        return [(end, path) for end, _, path in sorted(found, reverse=True)]

    def _expire(self) -> list[storage_pb2.BundleManifest]:
        """Delete the expired manifests, and return the others.

        If one that may have to be kept is damaged, it deletes nothing and returns an empty list.
        """
        found, window = self._newest_first(), self.window
        self._applied = window, 0
        if not (ends := [end for end, _ in found]):
            return []
        for_history, for_backup = bundles_to_keep(ends, self.history_bytes), self._for_backup(ends)
        if 0 < self.reclaim_lsn <= min(ends[:KEPT_BUNDLES]):
            for_history, self.reclaim_lsn = set(ends[:KEPT_BUNDLES]), Lsn(0)
            window = window._replace(limit_bytes=0)
        affordable = {end for end in ends if end > ends[0] - window.limit_bytes and window.seconds}
        read = []
        for end, path in found:
            try:
                read.append(self.read_manifest(path))
            except CorruptData:
                if end in for_history | for_backup | affordable:
                    self._oldest = _NOTHING
                    return []  # a damaged manifest could list any content, so delete nothing
        history = [manifest for manifest in read if manifest.end_lsn in for_history]
        history = history[: count_within_age([_taken(each) for each in history], self.history_s)]
        for_window = bundles_for_window({x.end_lsn: _taken(x) for x in read}, window.seconds)
        wanted = for_backup | (for_window & affordable) | {each.end_lsn for each in history}
        wanted.update(*(held for until, held in self._held.values() if time.monotonic() < until))
        wanted.update(next((end for end in ends if end <= lsn), 0) for lsn in self.branch_lsns)
        kept = [manifest for manifest in read if manifest.end_lsn in wanted]
        if window.seconds < math.inf:
            is_short = window.seconds > max(_taken(kept[0]) - _taken(kept[-1]), 0)
            self._set_shortened(value=is_short and (self.is_shortened or ends[-1] not in wanted))
        for end, path in found:
            if end not in wanted:
                path.unlink()
        sync_directory(self._manifests)
        self._oldest, self._applied = _oldest(kept), (window, ends[0] - kept[-1].end_lsn)
        return kept

    def _set_shortened(self, *, value: bool) -> None:
        if value != self.is_shortened:
            self.is_shortened = value
            with suppress(OSError):  # it is only for reports, and must not keep a disk full
                self._shortened_marker.touch() if value else self._shortened_marker.unlink()

    def _delete_unlisted(self, kept: Iterable[storage_pb2.BundleManifest]) -> None:
        digests = {file.sha256 for manifest in kept for file in manifest.files if file.sha256}
        named = {self._cipher.name(digest) for digest in digests}
        for path in self._contents.iterdir():
            if path.name not in named:
                path.unlink()

    def _for_backup(self, ends: Sequence[int]) -> set[int]:
        """The end LSNs of the bundles that are retained for continuous backup.

        On a nearly full disk there are none: a gap in the backup is better than a full disk.
        """
        if (lsn := self.backup_lsn) is None:
            return set()
        disk = shutil.disk_usage(self._manifests)
        if disk.free < min(_FREE_BYTES, disk.total // 10):
            return set()
        return bundles_for_backup(ends, lsn, self.backup_bytes)


class IncomingContent:
    """The content of a bundle's file while it is being received. It is not stored until
    `finish`.
    """

    def __init__(
        self, path: Path, digest: bytes, cipher: VolumeCipher, changing: threading.Lock
    ) -> None:
        self._path = path
        self._changing = changing
        self._cipher = cipher
        self._digest = digest
        self._chunks: list[bytes] = []
        self._size_bytes = 0

    def add(self, data: bytes) -> None:
        """Append the next chunk of the content. Raises OversizeRequest above MAX_CONTENT_BYTES."""
        self._size_bytes += len(data)
        if self._size_bytes > MAX_CONTENT_BYTES:
            raise OversizeRequest(
                f"a content has at most {MAX_CONTENT_BYTES} bytes", limit_bytes=MAX_CONTENT_BYTES
            )
        self._chunks.append(data)

    def finish(self) -> None:
        """Store the received content durably. Raises MalformedRequest if it does not match its
        hash.
        """
        whole = hashlib.sha256()
        for chunk in self._chunks:
            whole.update(chunk)
        if whole.digest() != self._digest:
            raise MalformedRequest(
                f"the content sent has hash {whole.hexdigest()}, not {self._digest.hex()}"
            )
        data = self._cipher.encrypt(b"".join(self._chunks), _content_aad(self._digest))
        # A repeated upload has the same temporary file, and garbage collection would delete it.
        with self._changing:
            write_durably(self._path, data)


def end_and_epoch(manifest_file: Path) -> tuple[int, int]:
    """The end LSN and the writer's epoch of a bundle, from the name of its manifest."""
    end, epoch = manifest_file.name.split("-")
    return int(end, 16), int(epoch, 16)


def _taken(manifest: storage_pb2.BundleManifest) -> float:
    """When the bundle was taken, in Unix seconds; 0 if unknown."""
    return datetime.fromisoformat(manifest.taken_at).timestamp() if manifest.taken_at else 0.0


def _oldest(manifests: Sequence[storage_pb2.BundleManifest]) -> OldestBundle:
    if not manifests:
        return _NOTHING
    first = min(manifests, key=lambda manifest: manifest.end_lsn)
    return OldestBundle(
        redo=Lsn(min(manifest.redo_lsn for manifest in manifests)),
        end=Lsn(first.end_lsn),
        # `taken_at` is rounded down to a second, so that second may precede the bundle.
        unix_s=_taken(first) + 1 if first.taken_at else 0.0,
    )


def _content_aad(digest: bytes) -> bytes:
    return b"bundles/contents/" + digest


def _checked(body: bytes) -> bytes:
    checksum: int = value(body)
    return checksum.to_bytes(_CRC_BYTES, "big") + body
