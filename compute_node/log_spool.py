"""Keeps a server's logs off the disk until they are encrypted under the log key.

The stock server writes plain text, and must never wait for the agent as it would with a pipe. So
each log is an anonymous file in memory (memfd_create(2)), which the server inherits and opens
through a symbolic link to /proc/self/fd/N. A thread of the agent moves the text to the encrypted
log. If the agent is killed, the text of the last `_DRAIN_S` is lost.
"""

from __future__ import annotations

import mmap
import os
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from boreal.errors import BadUsage
from boreal.security import encrypted_log_file
from boreal.system.syscalls import memfd_create
from compute_node.config import ComputeConfig
from compute_node.server_logs import GENERAL, SLOW_QUERY, ServerLog
from compute_node.server_process import ServerProcess

_DRAIN_S: Final = 0.2
_PORTION_BYTES: Final = 1 << 18


def written_directory(config: ComputeConfig) -> Path:
    """The directory in which the server opens its logs."""
    return config.run_dir if config.log_key else config.log_dir


def written_path(config: ComputeConfig, log_type: str) -> Path:
    """The path at which the server opens one of its logs."""
    return ServerLog(written_directory(config), log_type).path


def start_server(
    config: ComputeConfig,
    log_types: Sequence[str],
    command: Sequence[str],
    *,
    pass_fds: Sequence[int],
    **options: Any,
) -> ServerProcess:
    """Start a server that writes these logs. With a log key, they and its output are spooled.

    `options` are those of `ServerProcess`.
    """
    if config.log_key is None:
        return ServerProcess(command, pass_fds=pass_fds, **options)
    output = Spool(_to_stderr)
    append = partial(encrypted_log_file.append, key=config.log_key)
    logs = {x: Spool(partial(append, ServerLog(config.log_dir, x).path)) for x in log_types}
    drain = _Drain([output, *logs.values()])
    try:
        for log_type, spool in logs.items():
            _link(config, log_type, spool)
        return ServerProcess(
            command,
            pass_fds=(*pass_fds, *(spool.descriptor for spool in logs.values())),
            stdout=output.descriptor,
            stderr=output.descriptor,
            on_exit=drain.finish,
            **options,
        )
    except BaseException:
        drain.finish()
        raise


def _link(config: ComputeConfig, log_type: str, spool: Spool) -> None:
    link = written_path(config, log_type)
    if log_type in {GENERAL, SLOW_QUERY}:  # MySQL refuses a link for these: see shim/name_hooks.c
        link.touch(0o400)
        link = link.with_name(f"{link.name}.spool")
    link.unlink(missing_ok=True)
    link.symlink_to(f"/proc/self/fd/{spool.descriptor}")


class Spool:
    """A file in memory that a server appends to, and whose text is passed on to `deliver`."""

    def __init__(self, deliver: Callable[[bytes], None]) -> None:
        memory = memfd_create("boreal-log")
        # Opened again for O_APPEND: all of PostgreSQL's processes share this descriptor.
        self.descriptor = os.open(f"/proc/self/fd/{memory}", os.O_RDWR | os.O_APPEND)
        os.close(memory)
        self._deliver = deliver
        self._delivered = 0
        self._freed = 0

    def drain(self) -> None:
        """Pass on what the server has written so far, in whole lines, and free its memory."""
        size_bytes = os.fstat(self.descriptor).st_size
        while self._delivered < size_bytes:
            text = os.pread(self.descriptor, _PORTION_BYTES, self._delivered)
            text = text[: text.rfind(b"\n") + 1] or text
            with suppress(OSError, BadUsage):  # a full disk loses lines, as it would the server's
                self._deliver(text)
            self._delivered += len(text)
            self._free()

    def _free(self) -> None:
        if size_bytes := (self._delivered - self._freed) // mmap.PAGESIZE * mmap.PAGESIZE:
            with mmap.mmap(self.descriptor, size_bytes, offset=self._freed) as pages:
                pages.madvise(mmap.MADV_REMOVE)
            self._freed += size_bytes


class _Drain:
    """The thread that drains the spools of one run of a server."""

    def __init__(self, spools: Sequence[Spool]) -> None:
        self._spools = spools
        self._finished = threading.Event()
        self._thread = threading.Thread(target=self._run, name="log spool", daemon=True)
        self._thread.start()

    def finish(self) -> None:
        """Wait until the server's last words are stored, and close the spools."""
        self._finished.set()
        self._thread.join()

    def _run(self) -> None:
        is_last = False
        while not is_last:
            is_last = self._finished.wait(_DRAIN_S)
            for spool in self._spools:
                spool.drain()
        for spool in self._spools:
            os.close(spool.descriptor)


def _to_stderr(text: bytes) -> None:
    sys.stderr.write(text.decode(errors="replace"))
    sys.stderr.flush()
