"""An archive's object store: a bucket or a directory, with deadlines and typed errors."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Mapping, Sequence
from pathlib import Path
from typing import Final

from boreal.archive.store.backend import Backend, StoredObject
from boreal.archive.store.directory import Directory
from boreal.archive.url import parse_url
from boreal.errors import ArchiveUnreachable

__all__ = ["Store", "StoredObject"]

REQUEST_S: Final = 20.0
"""The deadline of a small request, retries included."""
_SLOWEST_BYTES_PER_S: Final = 256 * 1024
_DELETE_BATCH: Final = 200


class Store:
    """Stores whole objects by name. A write is atomic, and durable when it returns.

    Every call may raise ArchiveUnreachable, ArchiveDenied or ArchiveFull, whose messages have no
    secret. Creating a store does no I/O.
    """

    def __init__(
        self,
        url: str,
        credentials: Mapping[str, str] | None = None,
        *,
        request_s: float = REQUEST_S,
        shared: bool = False,
        state_dir: Path | None = None,
    ) -> None:
        """Set up access to the store at `url`. Raises BadUsage if the URL is invalid.

        Without `credentials` it uses this process's, and follows their changes. The files of a
        `shared` directory get the permissions that the umask allows. With a `state_dir`, a
        directory that once had backups is not made again when it is gone.
        """
        location = parse_url(url)
        self.url = str(location)
        self._request_s = request_s
        self._backend: Backend
        if location.scheme == "file":
            self._backend = Directory(Path(location.prefix), shared=shared, state_dir=state_dir)
        else:
            from boreal.archive.store.bucket import Bucket  # imports obstore

            self._backend = Bucket(location, credentials)

    async def put(self, name: str, data: bytes) -> None:
        """Create or replace an object."""
        await self._bounded(self._backend.put(name, data), f"write {name}", len(data))

    async def get(self, name: str, size_bytes: int = 0) -> bytes:
        """Read an object; its expected `size_bytes` extends the deadline. Raises MissingObject."""
        return await self._bounded(self._backend.get(name), f"read {name}", size_bytes)

    async def list(self, prefix: str) -> AsyncIterator[StoredObject]:
        """All objects whose names begin with `prefix` and a slash, in the order of their names."""
        pages = self._backend.list(prefix)
        while (page := await self._bounded(anext(pages, None), f"list {prefix}/")) is not None:
            for stored in page:
                yield stored

    async def delete(self, names: Sequence[str]) -> None:
        """Delete objects, in any order. One that does not exist is no error."""
        for at in range(0, len(names), _DELETE_BATCH):
            batch = names[at : at + _DELETE_BATCH]
            await self._bounded(self._backend.delete(batch), f"delete {batch[0]}")

    async def _bounded[T](self, call: Awaitable[T], what: str, size_bytes: int = 0) -> T:
        within_s = self._request_s + size_bytes / _SLOWEST_BYTES_PER_S
        try:
            async with asyncio.timeout(within_s):
                return await call
        except TimeoutError:
            raise ArchiveUnreachable(
                f"{self.url} is too slow: it did not {what} within {within_s:.0f} s. Check the "
                "store and the network to it"
            ) from None
