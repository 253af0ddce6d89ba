"""A simulated disk: real files, and a record of what a power cut would leave of them.

- A file's content is durable as of its last successful sync. Each later sector may be there or not.
- Names are journaled in order, so a power cut leaves those of some moment since the last sync of a
  directory.
- A failed sync marks the dirty pages clean: later syncs skip them until they are written again.
"""

import errno
import os
from pathlib import Path

TOTAL_BYTES = 16 << 20
_SECTOR_BYTES, _PAGE_BYTES = 512, 4096


class _File:
    """What the disk knows of one inode. It keeps the file open, so the number is not reused."""

    def __init__(self, path):
        self._descriptor = os.open(path, os.O_RDONLY)
        self.durable = b""
        self.is_written_in_place = False
        self.skipped = set()
        """The pages that a failed sync has left clean, although they are not on the disk."""

    def content(self):
        return os.pread(self._descriptor, os.fstat(self._descriptor).st_size, 0)

    def synced(self):
        """The content that a successful sync would leave on the disk."""
        content = self.content()
        if self.skipped:
            content = bytearray(content)
            for at in (page * _PAGE_BYTES for page in self.skipped):
                size = len(content[at : at + _PAGE_BYTES])
                content[at : at + size] = self.durable[at : at + size].ljust(size, b"\0")
        return bytes(content)

    def after_power_cut(self, random):
        old, new = self.durable, self.synced()
        kept = random.choice((0.0, 0.5, 0.9, 1.0))
        if old == new or kept == 0:
            return old
        old = old[: len(new)].ljust(len(new), b"\0")
        sectors = (slice(at, at + _SECTOR_BYTES) for at in range(0, len(new), _SECTOR_BYTES))
        return b"".join(
            old[each] if old[each] != new[each] and random.random() >= kept else new[each]
            for each in sectors
        )


class Disk:
    """The disk of one machine, whose files are below `root`."""

    def __init__(self, root: Path):
        self.root = root
        root.mkdir(exist_ok=True)
        self.is_failing = self.is_full = False
        self.before_sync = lambda: None
        self._files = {}
        self._journaled = self._names()
        for file in self._files.values():
            file.durable = file.content()

    @property
    def free_bytes(self):
        return 0 if self.is_full else TOTAL_BYTES

    def before_write(self, descriptor, offset, size):
        """Note a `pwrite`. Raises OSError on a full disk."""
        if self.is_full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        if self.is_failing or any(each.skipped for each in self._files.values()):
            file = self._file(os.fstat(descriptor).st_ino, f"/proc/self/fd/{descriptor}")
            file.is_written_in_place = True
            last = (offset + size - 1) // _PAGE_BYTES
            file.skipped.difference_update(range(offset // _PAGE_BYTES, last + 1))

    def sync(self, descriptor):
        """Sync a file or a directory. Raises OSError on a disk that fails or is full."""
        self.before_sync()
        path = f"/proc/self/fd/{descriptor}"
        if Path(path).is_dir():
            self._journaled = self._names()
            return
        file = self._file(os.fstat(descriptor).st_ino, path)
        if not (self.is_failing or self.is_full):
            file.durable = file.synced()
            return
        if file.is_written_in_place:
            old, new = file.durable, file.content()
            pages = (slice(at, at + _PAGE_BYTES) for at in range(0, len(new), _PAGE_BYTES))
            file.skipped |= {n for n, each in enumerate(pages) if old[each] != new[each]}
        number = errno.EIO if self.is_failing else errno.ENOSPC
        raise OSError(number, os.strerror(number))

    def after_power_cut(self, root: Path, random):
        """Write what a power cut at this moment leaves to `root`, and return that disk."""
        names = random.choice((self._journaled, self._names()))
        root.mkdir()
        written = {}
        for name, file in names:
            if file is None:
                (root / name).mkdir()
            elif file in written:
                (root / name).hardlink_to(written[file])
            else:
                written[file] = root / name
                written[file].write_bytes(file.after_power_cut(random))
        return Disk(root)

    def _names(self, directory=""):
        """The paths below the root, parents first, each with its file or else None."""
        names = []
        for entry in sorted(os.scandir(f"{self.root}/{directory}"), key=lambda each: each.name):
            name = directory + entry.name
            if entry.is_dir():
                names += [(name, None), *self._names(f"{name}/")]
            else:
                names.append((name, self._file(entry.inode(), entry.path)))
        return names

    def _file(self, inode, path):
        if inode not in self._files:
            self._files[inode] = _File(path)
        return self._files[inode]
