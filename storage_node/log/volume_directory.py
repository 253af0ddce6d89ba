"""Creates a volume's directory atomically, and makes the names in it durable."""

from __future__ import annotations

import shutil

from boreal.quorum import SegmentState
from boreal.system.files import sync_directory
from storage_node.config import VolumeLayout
from storage_node.disk import raising_disk_full, write_durably
from storage_node.log.bundles import BundleStore
from storage_node.log.state_file import VolumeMetadata, encode_state


def create_directory(
    layout: VolumeLayout, metadata: VolumeMetadata, state: SegmentState, *, joining: bool
) -> None:
    """Durably create the directory of an empty volume copy. Raises DiskFull or VolumeLocked."""
    scratch = layout.scratch
    with raising_disk_full():
        shutil.rmtree(scratch.root, ignore_errors=True)
        scratch.log.mkdir(parents=True)
        BundleStore.create(scratch.bundles)
    encrypted = scratch.new_cipher(required=metadata.must_encrypt).encrypted
    write_durably(
        scratch.state, encode_state(metadata, state, joining=joining, encrypted=encrypted)
    )
    scratch.root.rename(layout.root)
    sync_directory(layout.root.parent)


def sync_names(layout: VolumeLayout) -> None:
    """Fsync a volume's directories before anything read from them is reported.

    A node killed between creating a file and syncing its directory leaves a file that a power
    failure can still remove.
    """
    for directory in (layout.root.parent, layout.root, layout.log, *layout.bundles.iterdir()):
        sync_directory(directory)
