"""Goal: every call to a store that hangs ends with an error that the backup can report.

Method: a backend that never answers. tests/integration/shared has the real backends.
"""

import asyncio

import pytest

from boreal.archive.store import Store
from boreal.errors import ArchiveUnreachable


class HangingBackend:
    async def get(self, *_):
        await asyncio.Event().wait()

    put = delete = get

    async def list(self, _prefix):
        yield []
        await self.get()


async def test_every_call_has_a_deadline(tmp_path):
    store = Store(tmp_path.as_uri(), request_s=0)
    store._backend = HangingBackend()
    for call in (
        lambda: store.put("backups/a", b""),
        lambda: store.get("backups/a"),
        lambda: anext(store.list("backups")),
        lambda: store.delete(["backups/a"]),
    ):
        with pytest.raises(ArchiveUnreachable, match="too slow"):
            await call()
