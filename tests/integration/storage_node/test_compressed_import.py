"""Goal: pages that the sender of an import has compressed read back as they were.

Method: the sender's messages go to a real volume, as do malformed ones.
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

import lz4.block
import pytest

from boreal.errors import MalformedRequest
from boreal.rpc.edge import fork_to_wire, volume_ref
from boreal.rpc.generated.storage_pb2 import ImportPagesRequest
from boreal.types import PAGE_BYTES, BlockNumber, Fork, RelationFork
from compute_node.storage.page_import import PageRun, _messages
from storage_node.pages.copying import take_import
from storage_node.pages.volume import PageVolume
from tests.support.storage_node.history import make_history
from tests.support.storage_node.history_kit import history_segment
from tests.support.storage_node.page_volume_kit import EPOCH, VOLUME, serving, storage_config

_TABLE = RelationFork(1663, 5, 16384, Fork.MAIN)
_REF = volume_ref(VOLUME, EPOCH)


async def _take(volume: PageVolume, messages: list[ImportPagesRequest]) -> None:
    async def rest() -> AsyncIterator[ImportPagesRequest]:
        for message in messages[1:]:
            yield message

    await take_import(volume, messages[0], rest())


def _zeros(size_bytes: int) -> bytes:
    return lz4.block.compress(bytes(size_bytes), store_size=False)


async def test_only_whole_pages_are_taken_and_they_read_back(tmp_path: Path) -> None:
    history, chance = make_history(1, 8 * 1024), random.Random(1)
    lsn, empty = history.import_lsn, _TABLE._replace(relation=16385)
    # Messages that are full by their pages, then by their bytes; pages that barely compress.
    sizes = [*[8] * 1100, *range(PAGE_BYTES - 200, PAGE_BYTES + 1)]
    pages = [chance.randbytes(size).ljust(PAGE_BYTES, b"\0") for size in sizes]
    runs = [
        PageRun(relation=_TABLE, first=BlockNumber(0), pages=b"".join(pages)),
        PageRun(relation=empty, first=BlockNumber(0), pages=b""),
    ]
    sent = [each async for each, _ in _messages(_REF, lsn, runs, PAGE_BYTES)]
    assert sum(map(len, sent)) < len(runs[0].pages) / 4
    with closing(history_segment(tmp_path, history)):
        async with serving(storage_config(tmp_path)) as volumes:
            volume = await volumes.get(VOLUME, EPOCH)
            for blocks in (
                [b""],
                [_zeros(PAGE_BYTES)[:-1]],
                [_zeros(PAGE_BYTES - 1)],
                [_zeros(PAGE_BYTES + 1)],
                [bytes(PAGE_BYTES + 1)],
                [_zeros(PAGE_BYTES)] * 1025,
            ):
                message = ImportPagesRequest(
                    volume=_REF, lsn=lsn, fork=fork_to_wire(_TABLE), compressed_pages=blocks
                )
                with pytest.raises(MalformedRequest, match="compressed page"):
                    await _take(volume, [message])
            await _take(volume, [ImportPagesRequest.FromString(each) for each in sent])
            assert volume.relations(lsn) == {_TABLE: len(pages), empty: 0}
            assert volume.pages(_TABLE, range(len(pages)), lsn) == pages
