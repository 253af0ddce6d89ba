"""Goal: the model of a power failure keeps what was synced, and can lose all that was not.

Method: the set of directories that short recordings leave, over many seeds.
"""

import random
from pathlib import PurePath

from tests.support.storage_node.crash.disk_model import (
    ROOT,
    SECTOR_BYTES,
    Inode,
    Loss,
    NameChange,
    Sync,
    Truncate,
    Write,
    after_crash,
)

FILE = Inode(1)
CREATE = NameChange({(ROOT, "a"): FILE})
SYNC_FILE, SYNC_ROOT = Sync(FILE, PurePath("a")), Sync(ROOT, PurePath())


def outcomes(events, losses=Loss):
    """The name and content of the only file, or None, after each possible crash."""
    found = set()
    for loss in losses:
        for seed in range(100):
            files = after_crash(events, loss, random.Random(seed)).items()
            contents = [(path.name, bytes(x.data.ljust(x.size_bytes, b"\0"))) for path, x in files]
            found.update(contents or [None])
    return found


def test_a_name_and_a_content_each_need_their_own_sync():
    written = [CREATE, Write(FILE, 0, b"x")]
    assert outcomes([*written, SYNC_FILE]) == {None, ("a", b"x")}
    assert outcomes([*written, SYNC_ROOT]) == {("a", b""), ("a", b"x")}
    assert outcomes([*written, SYNC_FILE, SYNC_ROOT]) == {("a", b"x")}


def test_a_rename_and_a_truncation_can_be_lost():
    stored = [CREATE, Write(FILE, 0, b"xy"), SYNC_FILE, SYNC_ROOT]
    rename = NameChange({(ROOT, "a"): None, (ROOT, "b"): FILE})
    assert outcomes([*stored, rename]) == {("a", b"xy"), ("b", b"xy")}
    assert outcomes([*stored, Truncate(FILE, 1)]) == {("a", b"xy"), ("a", b"x")}


def test_writes_are_reordered_between_sectors_and_torn_at_their_ends():
    empty = [CREATE, Truncate(FILE, SECTOR_BYTES + 1), SYNC_FILE, SYNC_ROOT]

    def last_bytes(loss, *writes):
        events = [*empty, *(Write(FILE, SECTOR_BYTES + at, data) for at, data in writes)]
        return {content[-3:].replace(b"\0", b".") for _, content in outcomes(events, [loss])}

    assert last_bytes(Loss.REORDERED, (-2, b"abc")) == {b"...", b"abc"}
    assert last_bytes(Loss.TORN, (-2, b"abc")) == {b"...", b"ab.", b"..c", b"abc"}
    assert last_bytes(Loss.REORDERED, (-1, b"b"), (0, b"c")) == {b"...", b".b.", b"..c", b".bc"}
    assert last_bytes(Loss.REORDERED, (-2, b"a"), (-1, b"b")) == {b"...", b"a..", b"ab."}
