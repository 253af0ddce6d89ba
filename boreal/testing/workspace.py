"""A temporary directory that records what tests have made, so that all of it gets deleted.

    users      a FIFO, which every process that uses the workspace holds open for writing
    db/        the directory of a throwaway fleet, which the workspace's creator owns
    entries/   for each clone or snapshot, a link by its name to the directory of its fleet
    *.secret   an empty file for each clone that has a secret of its name in the AWS API

A watchdog reads the FIFO. However the users end, the kernel closes it, and the watchdog deletes
what is left.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final, Self, TextIO

from boreal.local import throwaway
from boreal.system import watchdog

_USERS: Final = "users"
_ENTRIES: Final = "entries"


class Workspace:
    """A handle on the temporary directory that records what tests have made. Its creator deletes it
    with `close`.
    """

    def __init__(self, directory: Path) -> None:
        """Open an existing workspace. Raises OSError if it is gone, or its watchdog has begun to
        delete it.
        """
        self.directory = directory
        self._ownership: TextIO | None = None
        """The lock on the fleet, which only the workspace's creator has."""
        self._fifo = os.open(directory / _USERS, os.O_WRONLY | os.O_NONBLOCK)

    @classmethod
    def create(cls) -> Self:
        """Make a workspace, and start its watchdog."""
        directory = Path(tempfile.mkdtemp(prefix="boreal-"))
        directory.chmod(0o755)  # under root, the server has an account of its own
        (directory / _ENTRIES).mkdir()
        os.mkfifo(directory / _USERS, 0o600)
        reader = os.open(directory / _USERS, os.O_RDONLY | os.O_NONBLOCK)
        try:
            workspace = cls(directory)
            os.set_blocking(reader, True)
            watchdog.start(reader, directory, __name__, str(directory))
        finally:
            os.close(reader)
        workspace._ownership = throwaway.own(workspace.fleet)
        return workspace

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop using the workspace, and delete it if this is its creator. If that fails, the
        watchdog tries again.
        """
        try:
            if self._ownership:
                with self._ownership:
                    delete(self.directory)
        finally:
            os.close(self._fifo)

    @property
    def fleet(self) -> Path:
        """The directory of the workspace's throwaway fleet, which need not have been started."""
        return _fleet(self.directory)


def delete(directory: Path) -> None:
    """Delete a workspace with its fleet, and its clones and snapshots in other fleets."""
    fleet, links = _fleet(directory), list((directory / _ENTRIES).glob("*"))
    was_started = any(each.name != throwaway.FILE for each in fleet.glob("*"))
    if was_started or links:
        # They load gRPC, and pytest-xdist makes a workspace also for a run that uses no fixture.
        from boreal.operations import lifecycle
        from boreal.testing.entries import delete_entry

        if was_started:
            lifecycle.discard(fleet)
        for link in links:
            if link.readlink() != fleet:
                delete_entry(directory, link.name)
    shutil.rmtree(directory)


def _fleet(directory: Path) -> Path:
    return directory / "db"


if __name__ == "__main__":
    delete(Path(sys.argv[1]))
