"""Goal: an append that the disk fails is not acknowledged, and its retry succeeds.

Method: one append crosses into a new WAL file, and the next stays within it. The first write or
sync that they make fails, then in a new segment the second, and so on until none is left.
"""

import errno
import itertools
import os

import pytest

from boreal.rpc.edge import volume_ref
from boreal.rpc.generated import storage_pb2
from boreal.types import WAL_SEGMENT_BYTES, Epoch, Lsn
from tests.integration.storage_node.test_append_fast_path import START, VOLUME, Copy, log_at
from tests.support.storage_node.segment_kit import reopened

BOUNDARY = START + WAL_SEGMENT_BYTES
ENDS = (BOUNDARY - 5000, BOUNDARY + 9000, BOUNDARY + 20_000)


def append(copy, start, end):
    ref = volume_ref(VOLUME, Epoch(1))
    copy.ask(storage_pb2.AppendRequest(volume=ref, start_lsn=start, data=log_at(start, end)))
    return copy.segment.state.scl


def fail_call(monkeypatch, number):
    """Make that write or sync fail with ENOSPC. The list then has the name of the call."""
    calls, failed = itertools.count(), []

    def failing(real):
        def call(*arguments):
            if next(calls) == number:
                failed.append(real.__name__)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return real(*arguments)

        return call

    for real in (os.pwrite, os.fdatasync):
        monkeypatch.setattr(os, real.__name__, failing(real))
    return failed


@pytest.mark.parametrize("encrypted", [False, True], ids=["plain", "encrypted"])
def test_the_writers_retry_succeeds_whichever_call_failed(tmp_path, monkeypatch, encrypted):
    seen, refused = set(), 0
    for number in itertools.count():
        copy = Copy(tmp_path / str(number), START, encrypted=encrypted)
        for start in range(START, ENDS[0], 1 << 20):
            append(copy, start, min(start + (1 << 20), ENDS[0]))
        with monkeypatch.context() as patch:
            failed = fail_call(patch, number)
            for start, end in itertools.pairwise(ENDS):
                if (scl := append(copy, start, end)) != end:
                    refused += 1
                    assert scl == start
                    assert append(copy, start, end) == end
        segment = reopened(copy.segment)
        assert segment.state.scl == ENDS[-1]
        assert segment.reader.read(Lsn(ENDS[0]), Lsn(ENDS[-1])) == log_at(ENDS[0], ENDS[-1])
        if not failed:
            break
        seen.update(failed)
    assert seen == {"pwrite", "fdatasync"}
    assert refused >= 4, "a write and a sync in each of the two files"
