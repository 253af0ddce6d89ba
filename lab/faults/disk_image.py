"""A file system of the lab's own, which can lose power or become full. Needs root.

It is an ext4 image, mounted in a mount namespace that only the lab and its children are in. There
the kernel's boot id is replaced too, so that each power cut is followed by another boot.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import shutil
import signal
import struct
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from boreal.concurrency.waiting import wait_until
from boreal.errors import BadUsage, Internal, ProcessFailed
from boreal.local import process_tree
from lab.deployments.command import run

_SIZE_BYTES = 16 * 2**30
"""The size of the disk image. It is sparse, and filling the file system writes nothing to it."""
_BLOCK_BYTES = 4096
_BOOT_ID = "/proc/sys/kernel/random/boot_id"
_PROGRAMS = ("mkfs.ext4", "mount", "umount")
_CLONE_NEWNS, _CLONE_NEWIPC = 0x20000, 0x8000000
_EXT4_IOC_SHUTDOWN, _NOLOGFLUSH = 0x8004587D, struct.pack("I", 2)
_UMOUNT_FAILED = 32
_TIMEOUT_S = 30.0


def unavailable() -> str:
    """Return what this machine lacks for mounting a disk image; empty if nothing."""
    if os.geteuid():
        return "root"
    if not Path("/dev/loop-control").exists():
        return "loop devices, which a container has only if it is privileged"
    return " and ".join(program for program in _PROGRAMS if not shutil.which(program))


class DiskImage:
    """A file system image in `directory` that can lose power or fill up.

    No other is ever affected.
    """

    def __init__(self, directory: Path) -> None:
        self._image = directory.resolve() / "image"
        self._root = self._image.with_name("disk")
        self._boot_id = self._image.with_name("boot_id")
        self.data_dir = self._root / "fleet"
        """The fleet's data directory on the image. It exists only in the lab's mount namespace."""

    @contextmanager
    def mounted(self) -> Iterator[None]:
        """Create and mount the image, for this thread and the threads and processes it starts
        later.
        """
        _enter_namespaces()
        with self._image.open("xb") as file:
            os.fchmod(file.fileno(), 0o600)
            file.truncate(_SIZE_BYTES)
        run("mkfs.ext4", "-q", "-m0", "-Elazy_journal_init", str(self._image))
        self._root.mkdir()
        self._boot()
        run("mount", "--bind", str(self._boot_id), _BOOT_ID)
        try:
            yield
        finally:
            run("umount", "--lazy", _BOOT_ID)
            self._power_off()

    def cut_power(self) -> None:
        """Simulate a power cut: drop unsynced writes, kill the fleet's processes, and remount."""
        self._power_off()
        self._boot()

    @contextmanager
    def full(self) -> Iterator[None]:
        """Fill the file system for the block's duration. What the fleet frees, it may use again."""
        with self._opened() as root:
            filler = os.open(".", os.O_TMPFILE | os.O_WRONLY, 0o600, dir_fd=root)
        try:
            step_bytes = _SIZE_BYTES
            while step_bytes >= _BLOCK_BYTES:
                try:
                    os.posix_fallocate(filler, os.fstat(filler).st_size, step_bytes)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    step_bytes //= 16 if step_bytes > 16 * _BLOCK_BYTES else 2
            yield
        finally:
            os.close(filler)

    def kill_processes(self) -> None:
        """Kill the processes that run in `data_dir`.

        It also works from outside the mount namespace. The fleet's records of its processes cannot
        be read then, nor after a shutdown.
        """

        def none_is_left() -> bool:
            found = list(filter(self._runs_here, psutil.process_iter()))
            for process in found:
                process_tree.send(process, signal.SIGKILL)
            return not found

        wait_until(
            none_is_left,
            timeout_s=_TIMEOUT_S,
            otherwise=lambda: ProcessFailed(f"the processes in {self.data_dir} do not end"),
        )

    def _runs_here(self, process: psutil.Process) -> bool:
        with suppress(OSError):  # it has ended
            return Path(f"/proc/{process.pid}/cwd").readlink().is_relative_to(self.data_dir)
        return False

    def _boot(self) -> None:
        self._boot_id.write_text(f"{uuid.uuid4()}\n")
        run("mount", "-text4", "-oloop,noinit_itable", str(self._image), str(self._root))

    def _power_off(self) -> None:
        with self._opened() as root:
            fcntl.ioctl(root, _EXT4_IOC_SHUTDOWN, _NOLOGFLUSH)

        def is_unmounted() -> bool:
            self.kill_processes()
            run("umount", str(self._root), also_good=_UMOUNT_FAILED)
            return f" {self._root} " not in Path("/proc/thread-self/mounts").read_text()

        wait_until(
            is_unmounted,
            timeout_s=_TIMEOUT_S,
            otherwise=lambda: ProcessFailed(f"{self._root} is in use and cannot be unmounted"),
            poll_s=0.1,
        )

    @contextmanager
    def _opened(self) -> Iterator[int]:
        """Yield a descriptor of the mount's root directory.

        Raises Internal if that is not on the image.
        """
        root = os.open(self._root, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            device = os.fstat(root).st_dev
            source = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
            if not source.exists() or source.read_text() != f"{self._image}\n":
                raise Internal(f"{self._root} is not the file system in {self._image}")
            yield root
        finally:
            os.close(root)


def _enter_namespaces() -> None:
    """Enter new mount and IPC namespaces, so killed servers' shared memory is freed at the lab's
    end.
    """
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNS | _CLONE_NEWIPC):
        raise BadUsage(
            f"cannot make a mount namespace for the disk image: {os.strerror(ctypes.get_errno())}. "
            "Run the experiment as root, outside a container or in a privileged one"
        )
    run("mount", "--make-rslave", "/")  # or our mounts would propagate to the machine's namespace
