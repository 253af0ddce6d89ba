"""Goal: the open layer's table in C holds what a dict would, and its file is that of format 2.

Method: random logs and entries go into a table and into a dict; both are cut back now and then. The
sealed file is compared with one that is written here by the format's description. All of it also
under AddressSanitizer.
"""

from __future__ import annotations

import random
import struct
import tempfile
from collections import Counter
from contextlib import closing, suppress
from itertools import accumulate
from pathlib import Path

import pytest
from google_crc32c import value as crc

from boreal.engines.interface import EntryKind, ScanBatch
from boreal.engines.postgres.native.scanner import scanner
from boreal.engines.postgres.pages.visibility import HEAP_BLOCKS_PER_PAGE
from boreal.engines.postgres.wal.block_refs import BlockRefDecoder
from boreal.errors import CorruptWal, IngestStopped
from boreal.types import Lsn
from storage_node.index.layer import OpenLayer
from storage_node.index.layer_file import LayerImage, SealedLayer
from storage_node.index.page_table import LISTED
from tests.integration.wal.test_block_refs import Collected
from tests.integration.wal.test_block_refs_at_random import random_log
from tests.support.sanitized import run_sanitized

HOT_AT = 4
KEY = struct.Struct(">IIIBI")
Model = dict[bytes, list[int]]


def _layer() -> OpenLayer:
    return OpenLayer(Lsn(8), lambda *_: None, log_bytes=1 << 40, hot_at=HOT_AT)


def _checked(part: bytes) -> bytes:
    return struct.pack("<I", crc(part)) + part


def _file_of(model: Model, layer: OpenLayer) -> bytes:
    keys, blocks = sorted(model), []
    for at in range(0, len(keys), 64):
        some = keys[at : at + 64]
        ends = list(accumulate(len(model[key]) for key in some))
        entries = [entry for key in some for entry in model[key]]
        numbers = struct.pack(f"<{len(ends)}I{len(entries)}Q", *ends, *entries)
        blocks.append(_checked(struct.pack("<I", len(some)) + b"".join(some) + numbers))
    bits = 1 << max(8 * len(keys), 64).bit_length()
    passing = sum({1 << crc(key) % bits for key in keys}).to_bytes(bits // 8, "little")
    *offsets, size = accumulate(map(len, blocks), initial=0)
    counts = len(keys), sum(map(len, model.values())), len(blocks), size, len(passing)
    head = struct.pack("<8sQQIIIII", b"BORLAYR1", layer.begin, layer.end, *counts)
    index = b"".join(keys[::64]) + struct.pack(f"<{len(offsets)}I", *offsets) + passing
    return _checked(head) + b"".join(blocks) + _checked(index)


def _compare(layer: OpenLayer, model: Model, chance: random.Random) -> None:
    table = layer.pages
    assert list(LISTED.iter_unpack(table.listed())) == [(k, model[k][-1]) for k in sorted(model)]
    for key, entries in model.items():
        since = chance.choice(entries) + chance.randrange(2)
        assert table.entries(key) == entries
        assert table.entries(key, since) == [entry for entry in entries if entry >= since]
    stranger = chance.randbytes(KEY.size)
    assert table.entries(stranger) == []
    with tempfile.TemporaryDirectory() as directory:
        path = LayerImage(layer).write(Path(directory))
        assert path.read_bytes() == _file_of(model, layer)
        with closing(SealedLayer(path)) as sealed:
            assert {key: list(entries) for key, entries in sealed.all()} == model


def entries_at_random(seed: int) -> None:
    chance, layer, model, hot = random.Random(seed), _layer(), Model(), list[bytes]()
    parts = [bytes(13), b"\xff" * 13, *(chance.randbytes(13) for _ in range(seed % 5))]
    blocks = chance.choice((1, 30, 3000, 1 << 32))
    for start in range(8, 8 * chance.choice((1, 2, 100, 6000)), 8):
        key = chance.choice(parts) + chance.randrange(blocks).to_bytes(4, "big")
        model.setdefault(key, []).append(entry := start | chance.choice(list(EntryKind)))
        hot += [key] * (len(model[key]) % HOT_AT == 0)
        for _ in range(chance.choice((1, 2))):
            layer.pages.add(key, entry)
        if chance.random() < 0.003:
            layer.end = Lsn(start - 8 * chance.randrange(min(50, start // 8)))
            layer.roll_back()
            kept = {key: [each for each in old if each < layer.end] for key, old in model.items()}
            model = {key: entries for key, entries in kept.items() if entries}
    assert layer.pages.has_hot == bool(hot)
    assert (layer.pages.take_hot(), layer.pages.take_hot()) == (hot, [])
    _compare(layer, model, chance)


def log_at_random(seed: int) -> None:
    chance, layer, collected = random.Random(seed), _layer(), Collected()

    def both(found: ScanBatch) -> None:
        layer.pages.take(found)
        collected(found)

    wal = random_log(chance)
    decoder = BlockRefDecoder(wal.start, both, scanner())
    with suppress(CorruptWal, IngestStopped):  # one of its records was cut short
        list(decoder.feed(bytes(wal.data)))
    model, clears = Model(), dict[bytes, list[tuple[int, int]]]()
    for start, name, heap_block, bits in collected.clears:
        cleared = heap_block % HEAP_BLOCKS_PER_PAGE * 4 + bits
        clears.setdefault(KEY.pack(*name), []).append((start, cleared))
    references = [(start, name, EntryKind.MAP_CLEAR) for start, name, _, _ in collected.clears]
    for start, name, kind in sorted(
        [*references, *collected.references], key=lambda reference: reference[0]
    ):
        entries = model.setdefault(KEY.pack(*name), [])
        entries += [start | kind] * (entries[-1:] != [start | kind])
    for key in model:
        assert list(zip(*layer.pages.clears(key), strict=True)) == clears.get(key, [])
    hot = {key: len(entries) // HOT_AT for key, entries in model.items()}
    assert Counter(layer.pages.take_hot()) == +Counter(hot)
    # PostgreSQL names no page twice in a record. Where this log does, its entries have no order.
    if all(entries == sorted(entries) for entries in model.values()):
        _compare(layer, model, chance)


@pytest.mark.parametrize("seed", range(10))
def test_entries_are_given_back(seed: int) -> None:
    entries_at_random(seed)


@pytest.mark.parametrize("seed", range(10))
def test_what_a_scan_found_is_given_back(seed: int) -> None:
    log_at_random(seed)


@pytest.mark.parametrize("seeds", [5, pytest.param(100, marks=pytest.mark.long)])
def test_it_stays_within_its_memory(seeds: int) -> None:
    run_sanitized(
        "boreal_native",
        "from boreal.system import libraries\n"
        "libraries.load = lambda _: library\n"
        "from tests.integration.storage_node.test_page_table import "
        "entries_at_random, log_at_random\n"
        f"for seed in range(100, {100 + seeds}): entries_at_random(seed); log_at_random(seed)",
    )
