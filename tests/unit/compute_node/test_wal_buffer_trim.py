"""Trimming the WAL buffer frees memory and keeps every byte that may still be read.

Random pushes, releases and trims are compared with a copy of the WAL.
"""

from __future__ import annotations

import mmap
import random

import psutil

from boreal.types import Lsn
from compute_node.shipping.wal_buffer import WalBuffer


def test_trimming_keeps_unreleased_and_newer_wal():
    rng, capacity = random.Random(1), 5 * mmap.PAGESIZE + 100
    buffer, wal, released = WalBuffer(Lsn(0), capacity), bytearray(), 0
    for _ in range(500):
        data = rng.randbytes(rng.randint(0, capacity - buffer.pending_bytes))
        buffer.push(buffer.end, data)
        wal += data
        released = rng.randint(released, buffer.end)
        buffer.release(Lsn(released))
        before, lsn = buffer.start, rng.randint(buffer.start - 100, buffer.end + 100)
        buffer.trim(Lsn(lsn))
        assert buffer.start == max(before, min(lsn, released))
        assert buffer.read(buffer.start, buffer.end) == wal[buffer.start :]


def test_trimming_frees_memory():
    data = bytes(16 << 20)
    buffer = WalBuffer(Lsn(12_345), len(data))
    buffer.push(buffer.end, data)
    buffer.release(buffer.end)
    before = psutil.Process().memory_info().rss
    buffer.trim(buffer.end)
    assert before - psutil.Process().memory_info().rss > len(data) // 2
