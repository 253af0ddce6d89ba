"""Short paths for Unix sockets in directories of any depth.

A socket's address has at most 107 bytes (sun_path, unix(7)), which a data directory and a cluster's
name can exceed. So a socket is bound and connected as /proc/self/fd/N/NAME, where N is a descriptor
of its directory. The socket's file stays in that directory, and other processes are told its real
path.
"""

from __future__ import annotations

import os
import socket
import weakref
from contextlib import ExitStack
from pathlib import Path
from typing import Self

_SELF = Path("/proc/self")


class ShortPaths(ExitStack):
    """A context manager that makes short paths, which are valid in this process until it exits.

    A child process that is started with `pass_fds=descriptors` can use them for as long as it
    runs, under any account.
    """

    def __init__(self) -> None:
        super().__init__()
        self._opened: dict[Path, int] = {}

    def __enter__(self) -> Self:
        return self

    @property
    def descriptors(self) -> tuple[int, ...]:
        """The descriptors on which the paths that were made so far depend."""
        return tuple(self._opened.values())

    def of(self, path: Path) -> Path:
        """Return the short path of a socket, which need not exist yet."""
        return self.of_directory(path.parent) / path.name

    def of_directory(self, directory: Path, *, for_any_process: bool = False) -> Path:
        """Return the short path of a directory of sockets, such as libpq's `host`.

        With `for_any_process`, this account's other processes can use it without the descriptor.
        """
        if directory not in self._opened:
            try:
                self._opened[directory] = os.open(directory, os.O_PATH | os.O_DIRECTORY)
            except OSError:  # the attempt to connect reports this, with its driver's usual error
                return directory
            self.callback(os.close, self._opened[directory])
        process = _SELF.resolve() if for_any_process else _SELF
        return process / "fd" / str(self._opened[directory])

    def keep_for[T](self, owner: T) -> T:
        """Keep the paths valid until `owner` is garbage collected, and return `owner`."""
        weakref.finalize(owner, self.pop_all().close)
        return owner


def bind(path: Path) -> socket.socket:
    """Bind a new Unix socket at `path`, replacing any old one. The caller must call `listen`."""
    path.unlink(missing_ok=True)
    with ShortPaths() as short:
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            listener.bind(str(short.of(path)))
        except OSError:
            listener.close()
            raise
        return short.keep_for(listener)  # asyncio looks up a listener's address
