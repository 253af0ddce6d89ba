"""How much memory a process may use, when it returns freed memory, and what its forks share."""

from __future__ import annotations

import ctypes
import gc
import os
import sys
import threading
import time
from collections.abc import Iterator
from functools import cache
from itertools import filterfalse
from pathlib import Path
from types import CodeType
from typing import Final

KEPT_BYTES: Final = 32 * 1024 * 1024
"""The most freed memory that a process keeps at the end of its heap."""
IDLE_S = 5.0
"""How long a process must be idle before it returns its freed memory to the kernel."""
_IDLE_SHARE_OF_A_CORE: Final = 0.03
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
_MOST_GAPS: Final = 5000
_LIMIT_FILES: Final = {"cgroup": "memory.limit_in_bytes", "cgroup2": "memory.max"}
"""The file that holds a cgroup's memory limit, by the type of the cgroup file system."""


def memory_limit_bytes(proc: Path = Path("/proc/self")) -> int:
    """The machine's memory, or the limit of this process's cgroup (v1 or v2) if that is lower."""
    machine = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    limits = (_read(path).strip() for path in _limit_files(proc))  # "max" or "" where there is none
    return min([machine, *(int(limit) for limit in limits if limit.isdecimal())])


def _limit_files(proc: Path) -> Iterator[Path]:
    """Yield the memory limit files of the process's cgroup and of its ancestors, whose limits bind
    it as well.
    """
    groups = {}
    for line in _read(proc / "cgroup").splitlines():
        _, controllers, group = line.split(":", 2)
        if not controllers or "memory" in controllers.split(","):
            groups["cgroup" if controllers else "cgroup2"] = Path(group)
    for line in _read(proc / "mountinfo").splitlines():  # see proc(5)
        mount, _, file_system = line.partition(" - ")
        kind = file_system.partition(" ")[0]
        if kind in groups:
            root, mount_point = mount.split(" ")[3:5]
            # In a container the mount's root is usually the container's own cgroup.
            inside = groups[kind].relative_to(root) if groups[kind].is_relative_to(root) else Path()
            for each in (inside, *inside.parents):
                yield mount_point / each / _LIMIT_FILES[kind]


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="surrogateescape")
    except OSError:
        return ""


@cache
def keep_freed() -> None:
    """Make glibc keep freed memory while the process is busy; without glibc this does nothing.

    A batch of pages is some hundred KiB, allocated and freed several times. By default glibc
    returns it to the kernel each time, and the kernel zeroes it again. That took over half the CPU
    time of a page message. A thread returns the memory whenever the process has been idle.
    """
    libc = ctypes.CDLL(None)
    if hasattr(libc, "malloc_trim"):
        libc.mallopt(_M_TRIM_THRESHOLD, KEPT_BYTES)
        libc.mallopt(_M_MMAP_THRESHOLD, KEPT_BYTES)
        libc.mallopt(_M_ARENA_MAX, 1)  # malloc_trim leaves the end of every other arena
        threading.Thread(target=_trim_when_idle, args=(libc,), name="trim", daemon=True).start()


def _trim_when_idle(libc: ctypes.CDLL) -> None:
    while True:
        before_s = time.process_time()
        time.sleep(IDLE_S)
        if time.process_time() - before_s < IDLE_S * _IDLE_SHARE_OF_A_CORE:
            libc.malloc_trim(ctypes.c_size_t(0))


def freeze_objects() -> None:
    """Make all present objects immortal (PEP 683), so that forked processes keep sharing them.

    `gc.freeze` only stops the collector's writes. Each use of an object would still change its
    reference count, and so copy its page: 7 MiB for each process. Call it before there is a thread.
    """
    # CPython has no public function for this, though it exports its own.
    if immortalize := getattr(ctypes.pythonapi, "_Py_SetImmortal", None):
        immortalize.argtypes, immortalize.restype = (ctypes.py_object,), None
        found = gc.get_objects()
        while found:
            marked = []
            for each in filterfalse(sys._is_immortal, found):  # noqa: SLF001
                immortalize(each)
                marked.append(each)
            found = gc.get_referents(*marked)
            found += (each.co_consts for each in marked if type(each) is CodeType)
    gc.freeze()
    _fill_heap_gaps()


def _fill_heap_gaps() -> None:
    """Use up the free chunks of glibc's heap. A fork would copy a page for each that it takes."""
    libc = ctypes.CDLL(None)
    if hasattr(libc, "malloc_trim"):
        libc.malloc.restype = libc.sbrk.restype = ctypes.c_void_p
        libc.malloc_trim(ctypes.c_size_t(0))
        end = libc.sbrk(ctypes.c_ssize_t(0))
        for size in map(ctypes.c_size_t, (4096, 256, 16)):
            for _ in range(_MOST_GAPS):
                if libc.malloc(size) >= end:
                    break
