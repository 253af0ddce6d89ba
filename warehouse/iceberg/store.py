"""The directory or bucket of an Iceberg target, and the integration that owns it."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from boreal.archive.store import Store
from boreal.archive.store.directory import RESERVE_BYTES
from boreal.archive.url import Location
from boreal.errors import ArchiveDenied, ArchiveFull, Refused
from boreal.system.files import make_private_directory

_OWNERS: Final = ".boreal"
"""The directory of the ownership marker: one file, named for the integration that writes here."""
_NOTICE: Final = b"The Boreal integration that this file is named for writes these tables.\n"


class NotOurs(Refused):
    """The location holds another writer's files, which are left as they are."""


class Stopped(Exception):
    """A call to an Iceberg target's directory or bucket was aborted because the target is being
    closed.
    """


def _close(directory: Path) -> None:
    """Close a target's directory to other accounts. Raises ArchiveDenied.

    The files below it get what the umask allows, so its group alone decides who else reads them.
    """
    try:
        is_private = make_private_directory(directory)
    except OSError as error:
        raise ArchiveDenied(f"cannot close {directory} to other accounts: {error}") from error
    if not is_private:
        raise ArchiveDenied(
            f"every account could read the tables in {directory}, and Boreal may not change that. "
            "Run `chmod o-rwx` on it, or use a new directory below it"
        )


class TableStore:
    """Blocking access to an Iceberg target's directory or bucket, for one thread. Calls raise
    ArchiveUnavailable or Stopped.
    """

    def __init__(self, location: Location, owner: str) -> None:
        # Unless the operator sets it to `false`, a client's URL must not get the machine's role.
        os.environ.setdefault("AWS_EC2_METADATA_DISABLED", "true")
        self.owner = owner
        self._location = location
        self._store = Store(str(location), shared=True)
        self._loop = asyncio.new_event_loop()
        self._stopped = asyncio.Event()
        self._undecided: tuple[str, bytes] | None = None
        self._claimed_unix_us: int | None = None
        """The modification time of the ownership marker, as the last `claim` found it."""

    def url(self, name: str = "") -> str:
        """Return an object's URL in the form that Iceberg's metadata uses."""
        scheme, bucket, prefix = self._location
        return f"{scheme}://{'/'.join(filter(None, (bucket, prefix, name)))}"

    def claim(self) -> bool:
        """Mark the directory or bucket as this integration's if it is empty, or confirm that it is
        marked so. Raises NotOurs.

        Returns True if it was marked since the last call, perhaps by another stream of the
        integration. Each claimant writes its own marker file and then looks for others, so at most
        one goes on.
        """
        if self._undecided:
            self.decide(*self._undecided)
        if is_empty := not (owners := self._owners()):
            if self._run(self._has_other_files()):
                raise NotOurs(f"{self.url()} is not empty. Use a new directory or prefix")
            self.put(f"{_OWNERS}/{self.owner}", _NOTICE)
            if (owners := self._owners()).keys() != {self.owner}:
                self.delete([f"{_OWNERS}/{self.owner}"])
        if others := owners.keys() - {self.owner}:
            raise NotOurs(
                f"{self.url()} has the tables of another integration, {min(others)}. Use a new "
                "directory or prefix, or empty this one"
            )
        if self._location.scheme == "file":
            _close(Path(self._location.prefix))
        before, self._claimed_unix_us = self._claimed_unix_us, owners.get(self.owner)
        return is_empty or before != self._claimed_unix_us

    def put(self, name: str, data: bytes) -> None:
        """Create or replace an object."""
        self._run(self._store.put(name, data))

    def put_data(self, name: str, data: bytes) -> None:
        """Write a data file, or raise ArchiveFull if that would leave too little of a local disk
        free.

        The source's storage nodes may share that disk.
        """
        if self._location.scheme == "file":
            disk = shutil.disk_usage(Path(self._location.prefix))
            if disk.free - len(data) < (reserve := min(RESERVE_BYTES, disk.total // 8)):
                raise ArchiveFull(
                    f"cannot write to {self.url()}: the last {reserve >> 20} MiB of its disk "
                    "stay free. Free some space"
                )
        self.put(name, data)

    def decide(self, name: str, data: bytes) -> None:
        """Write the object that commits a change, such as a metadata file.

        A request that failed may still arrive. So the next `claim` repeats it, before anything can
        be written in its place or the files that it names can be deleted.
        """
        self._undecided = (name, data)
        self.put(name, data)
        self._undecided = None

    def get(self, name: str) -> bytes:
        """Read an object. Raises MissingObject."""
        return self._run(self._store.get(name))

    def names(self, directory: str) -> list[str]:
        """The objects below a directory, relative to it."""

        async def listed() -> list[str]:
            return [each.name[len(directory) + 1 :] async for each in self._store.list(directory)]

        return self._run(listed())

    def delete(self, names: Sequence[str]) -> None:
        """Delete objects, in any order."""
        self._run(self._store.delete(names))

    def stop(self) -> None:
        """Make the running call and all later ones raise Stopped. Any thread may call this."""
        with suppress(RuntimeError):  # closed already
            self._loop.call_soon_threadsafe(self._stopped.set)

    def close(self) -> None:
        """Wait for any file writes that are still running in threads, and close the store's event
        loop.
        """
        self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        self._loop.run_until_complete(self._loop.shutdown_default_executor())
        self._loop.close()

    def _owners(self) -> dict[str, int]:
        """List the integrations that have an ownership marker here, with its time in Unix
        microseconds.
        """

        async def listed() -> dict[str, int]:
            return {
                each.name[len(_OWNERS) + 1 :].partition(".")[0]: each.modified_unix_us
                async for each in self._store.list(_OWNERS)
            }

        return self._run(listed())

    async def _has_other_files(self) -> bool:
        async for each in self._store.list(""):
            is_folder = self._location.scheme != "file" and not each.size_bytes
            if not is_folder and not each.name.lstrip("/").startswith(f"{_OWNERS}/"):
                return True
        return False

    def _run[T](self, call: Coroutine[Any, Any, T]) -> T:
        tasks = (work := self._loop.create_task(call), self._loop.create_task(self._stopped.wait()))
        self._loop.run_until_complete(asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED))
        for task in tasks:
            task.cancel()
        self._loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
        if self._stopped.is_set():
            raise Stopped
        return work.result()
