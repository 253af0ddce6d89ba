"""Makes this node's copy of a volume that begins as another one here was: nothing large is copied.

A branch begins with the pages of its parent as of the start of a bundle, and has the log from there
to its point. The pages stay where they are; the bundle's contents and the full files of the log are
shared by hard links, for none of them ever changes. So it is an ordinary volume, made as one that
is copied from another node, but at no cost (`storage_node.log.rebuild`).

An encrypted branch has a data key of its own. What would be shared is copied then, under that key:
a bundle, and as much log as lies between it and the point. The parent's pages are read by the
parent's key.
"""

from __future__ import annotations

import os
import shutil
from dataclasses import replace
from typing import Final

from boreal.errors import BelowLogStart
from boreal.quorum import Lineage, SegmentState
from boreal.rpc.generated import storage_pb2
from boreal.types import (
    WAL_SEGMENT_BYTES,
    Lsn,
    VolumeId,
    record_end_before,
    wal_segment_start,
)
from storage_node.config import VolumeLayout
from storage_node.disk import raising_disk_full, sync_directory, write_durably
from storage_node.encryption import NO_CIPHER, VolumeCipher
from storage_node.log.segment import Segment
from storage_node.log.segment_file import segment_suffix, sidecar_path
from storage_node.log.state_file import Base, encode_state
from storage_node.log.volume_log import create_file, find_segments, timeline_of

_COPIED_BYTES: Final = 1024 * 1024


class BranchDirectory:
    """A branch on its way in. Its methods block on the disk: for a thread, in this order.

    Invariant: nothing of it counts before `complete`; a crash leaves a directory that is removed.
    """

    def __init__(
        self, parent_id: VolumeId, parent: Segment, layout: VolumeLayout, lineage: Lineage
    ) -> None:
        """`lineage` ends with the branch's own epoch, which starts at its point."""
        self._parent_id = parent_id
        self._parent = parent
        self._layout = layout
        self._lineage = lineage
        self._cipher: VolumeCipher = NO_CIPHER
        """The branch's own, once it has begun."""

    def begin(self, bundle_end: Lsn) -> Lsn:
        """Take the bundle; return the LSN as of which the parent's pages are needed.

        From now on there is a directory: it is what the parent's page process looks for.
        """
        scratch = self._layout.scratch
        with raising_disk_full():
            shutil.rmtree(scratch.root, ignore_errors=True)
            scratch.log.mkdir(parents=True)
            self._cipher = scratch.new_cipher(required=self._parent.metadata.must_encrypt)
            manifest = self._parent.bundles.share(bundle_end, scratch.bundles, self._cipher)
        return _needed_from(manifest)

    def complete(self, pages_from: Lsn) -> Segment:
        """Take the log, make it count, and open it. BelowLogStart: the log is gone meanwhile."""
        parent, lineage, scratch = self._parent, self._lineage, self._layout.scratch
        start = wal_segment_start(pages_from)
        with raising_disk_full():
            self._take_log(start)
        base = Base(self._parent_id, pages_from) if parent.metadata.pages else None
        metadata = replace(parent.metadata, start=lineage.entries[0].start, base=base)
        state = SegmentState.branched(lineage, start)
        content = encode_state(metadata, state, joining=False, encrypted=self._cipher.encrypted)
        write_durably(scratch.state, content)
        scratch.root.rename(self._layout.root)
        sync_directory(self._layout.root.parent)
        return Segment(self._layout)

    def _take_log(self, start: Lsn) -> None:
        """Link the full files below the point, and copy what the last one has below it."""
        source, target = self._parent.layout.log, self._layout.scratch.log
        end = self._lineage.last.start
        partial = wal_segment_start(end)
        files = find_segments(source)
        for at in range(start, partial, WAL_SEGMENT_BYTES):
            segment = Lsn(at)
            if segment not in files:
                raise BelowLogStart("the log the branch begins with is dropped", start_lsn=partial)
            if self._parent.cipher.encrypted or self._cipher.encrypted:
                self._copy(segment, Lsn(at + WAL_SEGMENT_BYTES))
                continue
            name = f"{timeline_of(self._lineage, segment):08X}{segment_suffix(segment)}"
            os.link(files[segment], target / name)
            os.link(sidecar_path(source, segment), sidecar_path(target, segment))
        if end != partial:
            self._copy(partial, end)

    def _copy(self, begin: Lsn, end: Lsn) -> None:
        """Copy what the file that begins at `begin` has below `end`."""
        timeline = timeline_of(self._lineage, begin)
        file = create_file(self._layout.scratch.log, timeline, begin, self._cipher)
        try:
            reader = self._parent.open_reader()
            try:
                for at in range(begin, end, _COPIED_BYTES):
                    file.write(reader.read(Lsn(at), Lsn(min(at + _COPIED_BYTES, end))))
            finally:
                reader.close()
            file.sync()
            file.publish()
            file.finish()
        finally:
            file.close()


def _needed_from(manifest: storage_pb2.BundleManifest) -> Lsn:
    """PostgreSQL asks for no page as of an older LSN than where it begins to replay."""
    return record_end_before(manifest.redo_lsn)
