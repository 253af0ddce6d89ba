"""Goal: pages that C reads in runs equal those read one by one.

Method: an index with random images of two forks, some damaged, refused, from before a truncation,
or followed by records. Then invalid rows, also under AddressSanitizer.
"""

from __future__ import annotations

import random
from pathlib import Path

import google_crc32c
import lz4.block
import pytest

from boreal.engines.interface import EntryKind
from boreal.engines.postgres.engine import ENGINE
from boreal.engines.postgres.wal import WalRecord
from boreal.errors import BorealError, CorruptWal
from boreal.security.encryption import NO_CIPHER
from boreal.types import PAGE_BYTES, BlockNumber, Fork, Lsn, PageKey, RelationFork
from storage_node.index.entries import fork_key, page_key
from storage_node.index.image_format import ImageFormat
from storage_node.index.imported_pages import Imported, PageStore
from storage_node.index.index_view import IndexView
from storage_node.index.page_images import Refusal, image_row, refusal_row
from storage_node.index.page_index import PageIndex
from storage_node.index.stored_run import StoredRun
from storage_node.pages.materialize import Materializer
from storage_node.pages.page_runs import read_run
from tests.support.sanitized import run_sanitized
from tests.support.storage_node.image_kit import flip_bits

FORKS = tuple(RelationFork(1663, 5, 100 + n, Fork.MAIN) for n in range(3))
BLOCKS = 40
START = Lsn(1 << 24)


def page(chance: random.Random) -> bytes:
    """With a hole, without one, or nothing but one."""
    lower, upper = sorted((chance.randrange(24, PAGE_BYTES), chance.randrange(24, PAGE_BYTES)))
    head = bytes(12) + lower.to_bytes(2, "little") + upper.to_bytes(2, "little") + bytes(8)
    body = chance.randbytes(lower - 24) + bytes(upper - lower)
    whole = head + body + chance.randbytes(PAGE_BYTES - upper)
    return chance.choice((whole, whole, chance.randbytes(PAGE_BYTES), bytes(PAGE_BYTES)))


def random_rows(chance: random.Random) -> list[tuple[bytes, bytes]]:
    rows = []
    for fork in FORKS:
        for block in range(BLOCKS):
            key = page_key(PageKey(fork, BlockNumber(block)))
            for lsn in sorted(
                chance.sample(range(START, START + 900, 8), chance.choice((0, 1, 1, 4, 4, 12)))
            ):
                row = image_row(key, lsn, page(chance), ENGINE.pages)
                if chance.random() < 0.05:
                    row = refusal_row(key, lsn, Refusal.UNKNOWN_RECORD, lsn)
                rows.append(row)
    return rows


def one_by_one(
    made: Materializer, view: IndexView, fork: RelationFork, block: int, lsn: Lsn
) -> object:
    try:
        return made.page(view, PageKey(fork, BlockNumber(block)), lsn)
    except BorealError as error:
        return type(error)


@pytest.mark.parametrize("seed", range(6))
async def test_many_at_a_time_are_what_each_is_alone(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    imported = Imported(lsn=START, forks=tuple((fork, BLOCKS) for fork in FORKS))
    index = PageIndex.open(tmp_path / "index", imported, ENGINE.pages, log_start=START)
    rows = random_rows(chance)
    await index.store(rows)
    flip_bits(index.images, [key for key, _ in chance.sample(rows, len(rows) // 20)])
    if seed % 3 == 1:  # all before it is void
        index.layer.truncate(FORKS[1], START + 400, 10)
        index.layer.extend(PageKey(FORKS[1], BlockNumber(BLOCKS - 1)), START + 400)
    if seed % 3 == 2:
        for block in chance.sample(range(BLOCKS), 5):
            index.layer.add(PageKey(FORKS[1], BlockNumber(block)), START + 400, EntryKind.UNKNOWN)
    index.layer.end = Lsn(START + 1000)
    if seed % 2:
        index.freeze()
        await index.seal()
    made = Materializer(
        initial=PageStore(tmp_path, ENGINE.pages),
        record_at=_no_log,
        page_bytes=PAGE_BYTES,
        redo=ENGINE.redo,
    )
    found = 0
    with index.view() as view:
        for fork in FORKS:
            for _ in range(30):
                first, lsn = chance.randrange(BLOCKS), Lsn(START + chance.randrange(0, 1000, 8))
                blocks = range(first, chance.randrange(first + 1, BLOCKS + 1))
                expected = {block: one_by_one(made, view, fork, block, lsn) for block in blocks}
                good = [block for block in blocks if not isinstance(expected[block], type)]
                run = read_run(made, view, fork, good, lsn)
                for at, block in enumerate(good):
                    assert run.page(at) == expected[block]
                    found += expected[block] is not None
                if len(good) < len(blocks):
                    with pytest.raises(BorealError):
                        read_run(made, view, fork, blocks, lsn)
                sparse = sorted(chance.sample(blocks, chance.randint(1, len(blocks))))
                run = view.images(fork_key(fork), sparse, lsn)
                for at, block in enumerate(sparse):
                    image = view.image(page_key(PageKey(fork, BlockNumber(block))), lsn)
                    expected = (image.lsn, _intact(image)) if image else (0, None)
                    assert (run.lsns[at], run.page(at)) == expected
    assert found > 100
    index.close()


def _intact(image):
    content = image.store.content(image.key, image.location)
    return content if content and len(content) == PAGE_BYTES else None


def _no_log(start: Lsn, limit: Lsn) -> WalRecord:
    raise CorruptWal(f"there is no WAL at {start}, up to {limit}")


def test_rows_that_are_none_are_left_out() -> None:
    run_sanitized(
        "boreal_native",
        "from boreal.system import libraries\n"
        "libraries.load = lambda _: library\n"
        "from tests.integration.storage_node.test_stored_run import garbage\n"
        "garbage()",
    )


def garbage() -> None:
    """Under AddressSanitizer."""
    chance = random.Random(1)
    image_format = ImageFormat(page_bytes=PAGE_BYTES, key_bytes=4, cipher=NO_CIPHER, aad_prefix=b"")
    for _ in range(300):
        keys = [chance.randbytes(4) for _ in range(chance.randrange(1, 8))]
        records = [_invalid_record(chance, image_format, key) for key in keys]
        run = StoredRun(chance.randrange(1, 8), PAGE_BYTES)
        lengths = list(map(len, records))
        image_format.decode_into(run, range(len(keys)), keys, b"".join(records), lengths)
        assert not any(run.present)
        assert run.pages == bytes(len(run.pages))
        assert not any(map(image_format.decode, keys, records, strict=False))
        image_format.encode(keys, [page(chance) for _ in keys])


def _invalid_record(chance: random.Random, image_format: ImageFormat, key: bytes) -> bytes:
    """Noise; or under a right checksum, a payload that is too short, too long, or cut off."""
    if chance.random() < 0.3:
        return chance.randbytes(chance.choice((0, 3, 10, 11, 100, 8203, 9000)))
    content = b"x" * chance.choice((0, PAGE_BYTES - 1, PAGE_BYTES + 1, 100 * PAGE_BYTES))
    compressed = lz4.block.compress(content, store_size=False)
    body = chance.choice((b"\0" + content[:9000], b"\1" + compressed, b"\1" + compressed[:-3]))
    value = google_crc32c.value(key + body).to_bytes(4, "little") + body
    return image_format.head(key, image_format.head_bytes + len(value)) + value
