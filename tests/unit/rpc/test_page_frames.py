"""Goal: answers read where they lie are what protobuf reads. Method: seeded streams."""

from __future__ import annotations

import random

import pytest

from boreal.rpc.frames import FrameBuffer, frame
from boreal.rpc.generated.storage_pb2 import PageAnswer, PageImages
from boreal.rpc.page_frames import framed, unframed
from boreal.types import PAGE_BYTES


@pytest.mark.parametrize("seed", range(5))
def test_both_ways_of_writing_are_read_alike(seed: int) -> None:
    chance = random.Random(seed)
    sent, stream = [], b""
    for call in range(12):
        count = chance.choice((0, 1, 2, 128))
        pages = chance.randbytes(count * PAGE_BYTES)
        answer = PageAnswer(call=call, last=True, images=PageImages(exists=[True] * count))
        ours = b"".join(framed(answer, [bytearray(pages)]))
        answer.images.pages = pages
        assert PageAnswer.FromString(ours[4:]) == answer
        stream += chance.choice((ours, frame(answer.SerializeToString())))
        sent.append((call, count, pages))
    buffer, read, left = FrameBuffer(), [], memoryview(stream)
    while left:
        size = min(chance.choice((1, 3, 9000, 3_000_000)), len(left), len(buffer.room))
        buffer.room[:size], left = left[:size], left[size:]
        for answer, view in map(unframed, buffer.received(size)):
            read.append((answer.call, len(answer.images.exists), bytes(view)))
    assert read == sent
