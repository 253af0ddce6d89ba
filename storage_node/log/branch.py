"""Creates this node's copy of a branch (a clone or point-in-time restore), copy-on-write.

A branch starts with its parent's pages as of the start of a bundle, plus the WAL from there to its
branch point. The pages stay with the parent. Bundle contents and full WAL files never change, so
they are shared by hard links. The result is an ordinary volume, like a rebuilt copy
(`storage_node.log.rebuild`).

An encrypted branch has its own data key, so the bundle and the WAL are copied and encrypted again.
The parent's pages are read with the parent's key.
"""

from __future__ import annotations

import os
import shutil
from dataclasses import replace
from typing import Final

from boreal.errors import BelowLogStart
from boreal.quorum import Lineage, SegmentState
from boreal.rpc.generated import storage_pb2
from boreal.security.encryption import NO_CIPHER, VolumeCipher
from boreal.system.files import sync_directory
from boreal.types import (
    WAL_SEGMENT_BYTES,
    Lsn,
    VolumeId,
    record_end_before,
    wal_segment_start,
)
from storage_node.config import VolumeLayout
from storage_node.disk import raising_disk_full, write_durably
from storage_node.log.segment import Segment
from storage_node.log.segment_file import segment_suffix, sidecar_path
from storage_node.log.state_file import Base, encode_state
from storage_node.log.volume_log import create_file, find_segments, timeline_of

_COPIED_BYTES: Final = 1024 * 1024


class BranchDirectory:
    """Builds the directory of a new branch. Call `begin`, then `complete`, in a thread: both block
    on the disk.

    Invariant: the branch does not exist before `complete`. A crash leaves a scratch directory,
    which the next start removes.
    """

    def __init__(
        self, parent_id: VolumeId, parent: Segment, layout: VolumeLayout, lineage: Lineage
    ) -> None:
        """Prepare a branch of `parent`. `lineage` ends with the branch's own epoch, which starts at
        the branch point.
        """
        self._parent_id = parent_id
        self._parent = parent
        self._layout = layout
        self._lineage = lineage
        self._membership_epoch = parent.state.membership_epoch
        self._cipher: VolumeCipher = NO_CIPHER
        """The branch's cipher, set by `begin`."""

    def begin(self, bundle_end: Lsn) -> Lsn:
        """Give the branch the parent's bundle; return the LSN at which it needs the parent's pages.

        This creates the scratch directory. The parent's page process keeps a branch point pinned
        only while that or the final directory exists.
        """
        scratch = self._layout.scratch
        with raising_disk_full():
            shutil.rmtree(scratch.root, ignore_errors=True)
            scratch.log.mkdir(parents=True)
            self._cipher = scratch.new_cipher(required=self._parent.metadata.must_encrypt)
            manifest = self._parent.bundles.share(bundle_end, scratch.bundles, self._cipher)
        return _needed_from(manifest)

    def complete(self, pages_from: Lsn) -> Segment:
        """Link or copy the parent's WAL, publish the branch and open it.

        Raises BelowLogStart if that WAL is gone.
        """
        parent, lineage, scratch = self._parent, self._lineage, self._layout.scratch
        start = wal_segment_start(pages_from)
        with raising_disk_full():
            self._take_log(start)
        base = Base(self._parent_id, pages_from) if parent.metadata.pages else None
        metadata = replace(parent.metadata, start=lineage.entries[0].start, base=base)
        state = SegmentState.branched(lineage, start, self._membership_epoch)
        content = encode_state(metadata, state, joining=False, encrypted=self._cipher.encrypted)
        write_durably(scratch.state, content)
        scratch.root.rename(self._layout.root)
        sync_directory(self._layout.root.parent)
        return Segment(self._layout)

    def _take_log(self, start: Lsn) -> None:
        """Hard-link the full WAL files below the branch point, and copy the partial last one."""
        source, target = self._parent.layout.log, self._layout.scratch.log
        end = self._lineage.last.start
        partial = wal_segment_start(end)
        files = find_segments(source)
        for at in range(start, partial, WAL_SEGMENT_BYTES):
            segment = Lsn(at)
            if segment not in files:
                raise BelowLogStart(
                    "the WAL that the branch needs is no longer kept", start_lsn=partial
                )
            if self._parent.cipher.encrypted or self._cipher.encrypted:
                self._copy(segment, Lsn(at + WAL_SEGMENT_BYTES))
                continue
            name = f"{timeline_of(self._lineage, segment):08X}{segment_suffix(segment)}"
            os.link(files[segment], target / name)
            os.link(sidecar_path(source, segment), sidecar_path(target, segment))
        if end != partial:
            self._copy(partial, end)
        else:  # a copy syncs the directory
            sync_directory(target)

    def _copy(self, begin: Lsn, end: Lsn) -> None:
        """Copy the WAL [begin, end) into a new file; `begin` is a segment boundary."""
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
    """The oldest LSN at which a server that starts from this bundle reads pages: its replay's
    start.
    """
    return record_end_before(manifest.redo_lsn)
