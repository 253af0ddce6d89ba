"""Goal: the archive's store works on S3, and tells its refusals apart.

Method: a real S3 server on loopback that checks signatures.
"""

from __future__ import annotations

import pytest

from boreal.archive.credentials import credentials_for
from boreal.archive.objects import prefetched
from boreal.archive.store import Store
from boreal.errors import ArchiveDenied, MissingObject
from tests.support.s3_server import s3_server


@pytest.fixture
def url(tmp_path, monkeypatch):
    with s3_server(tmp_path) as server:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        yield server.url


async def test_objects_are_listed_beyond_one_page_and_refusals_are_typed(url):
    store = Store(f"{url}/fleet")
    names = [f"volumes/vol-1/wal/{number:04}" for number in range(1010)]
    async for _ in prefetched(lambda name: store.put(name, b"WAL"), [*names, "volumes/vol-10/a"]):
        pass
    assert [each.name async for each in store.list("volumes/vol-1")] == names
    await store.delete([*names[1:], "never/there"])
    assert [each.name async for each in store.list("volumes")] == [names[0], "volumes/vol-10/a"]
    assert await store.get(names[0]) == b"WAL"
    with pytest.raises(MissingObject, match=names[1]):
        await store.get(names[1])
    with pytest.raises(ArchiveDenied, match="no such bucket"):
        await Store("s3://another").get(names[0])
    with pytest.raises(ArchiveDenied, match="SignatureDoesNotMatch"):
        await Store(store.url, credentials_for(url) | {"secret_access_key": "wrong"}).get(names[0])
