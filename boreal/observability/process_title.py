"""The command line that `ps` shows of a process that was forked and not executed."""

from __future__ import annotations

import ctypes
from collections.abc import Sequence
from pathlib import Path
from typing import Final

_PR_SET_MM, _PR_SET_MM_MAP = 35, 14
_NONE = 2**32 - 1
_FIELDS: Final = {
    "start_code": 26,
    "end_code": 27,
    "start_data": 45,
    "end_data": 46,
    "start_brk": 47,
    "brk": 0,
    "start_stack": 28,
    "arg_start": 48,
    "arg_end": 49,
    "env_start": 50,
    "env_end": 51,
}
"""prctl_mm_map of linux/prctl.h, in its order; where proc(5) has them in /proc/PID/stat."""


class _Map(ctypes.Structure):
    _fields_ = (
        *((name, ctypes.c_uint64) for name in _FIELDS),
        ("auxv", ctypes.c_uint64),
        ("auxv_size", ctypes.c_uint32),
        ("exe_fd", ctypes.c_uint32),
    )


_shown: list[ctypes.Array[ctypes.c_char]] = []
"""What the kernel reads for as long as the process lives."""


def retitle(words: Sequence[str]) -> None:
    """Have this process's command line say these words, as if it had been executed with them.

    A kernel without checkpoints (CONFIG_CHECKPOINT_RESTORE) goes on showing the parent's.
    """
    line = b"".join(word.encode() + b"\0" for word in words)
    text = ctypes.create_string_buffer(line, len(line))
    fields = ["", "", *Path("/proc/self/stat").read_text().rpartition(")")[2].split()]
    libc = ctypes.CDLL(None, use_errno=True)
    libc.sbrk.restype = ctypes.c_void_p
    memory = _Map(exe_fd=_NONE)
    for name, number in _FIELDS.items():
        setattr(memory, name, int(fields[number - 1]) if number else libc.sbrk(0))
    memory.arg_start = ctypes.addressof(text)
    memory.arg_end = memory.arg_start + len(line)
    if libc.prctl(_PR_SET_MM, _PR_SET_MM_MAP, ctypes.byref(memory), ctypes.sizeof(memory), 0) == 0:
        _shown[:] = [text]
