"""A tmpfs of a test's own, which it may fill."""

from __future__ import annotations

import os
import shutil
import subprocess
import uuid
from contextlib import contextmanager

from tests.support.services import unavailable


class SmallDisk:
    def __init__(self, path):
        self.path = path

    @property
    def used_mib(self):
        return shutil.disk_usage(self.path).used >> 20

    def resize(self, size_mib):
        subprocess.run(["mount", "-o", f"remount,size={size_mib}m", self.path], check=True)

    @contextmanager
    def filled(self, leaving_mib=0):
        """Another program has written a file until the disk had only so much left."""
        filler = self.path / f"filler-{uuid.uuid4()}"
        size_mib = max((shutil.disk_usage(self.path).free >> 20) + 1 - leaving_mib, 0)
        command = ["dd", "if=/dev/zero", f"of={filler}", "bs=1M", f"count={size_mib}"]
        try:
            subprocess.run(command, check=False, capture_output=True)
            yield filler
        finally:
            filler.unlink()


@contextmanager
def mounted(path, size_mib):
    """A `SmallDisk` on the directory `path`."""
    mount = ["mount", "-t", "tmpfs", "-o", f"size={size_mib}m,mode=755", "tmpfs", path]
    if os.geteuid() != 0 or subprocess.run(mount, check=False, capture_output=True).returncode:
        unavailable("mounting a small file system takes root, and the right to mount")
    try:
        yield SmallDisk(path)
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)
