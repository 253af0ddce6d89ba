"""Goal: a power failure at any sync loses nothing that a storage node has acknowledged.

Method: record a node's writes, syncs and renames below Python, C and LMDB. For a crash point, keep
all, none or some of what was not synced, start a node on that, and compare its WAL and every page
with the reference. tests/support/storage_node/crash has the parts.
"""

import os
import random
import shutil
import sys
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import pytest

from boreal import engines
from boreal.errors import CorruptData
from boreal.security.encryption import Keys
from tests.support.seeds import SEED_VARIABLE
from tests.support.storage_node import copy_kit
from tests.support.storage_node.crash import workload
from tests.support.storage_node.crash.checks import check_node, write_files
from tests.support.storage_node.crash.disk_model import Loss, Sync, after_crash
from tests.support.storage_node.crash.notes import CrashPoint, Reference, crash_points
from tests.support.storage_node.crash.recording import record
from tests.support.storage_node.segment_kit import new_keys

SEED = os.environ.get(SEED_VARIABLE, "")
WAL_FILE = "log/" + "[0-9A-F]" * 24
ACTIVITIES = {
    "import": "imports.new",
    "appends": WAL_FILE,
    "appends in C": WAL_FILE,
    "truncation": WAL_FILE,
    "restart": WAL_FILE,
    "indexing": "*.layer",
    "page images": "index/*.images",
    "garbage collection": "index/*.images",
    "WAL deletion": "log",
    "sweep": "index/data.mdb",
    "compaction": "*.images",
    "shrinking": "data.mdb.new",
    "branch": ".new-branch/state.new",
    "rebuild": "rebuilt/pages/index/*.images",
}
"""What the workload must go through, and a file that is synced only if it really does."""


class Recording(NamedTuple):
    home: Path
    keys: Keys
    events: list
    points: list[CrashPoint]

    def during(self, activity):
        return [point for point in self.points if activity in point.activities]


@pytest.fixture(scope="module", params=["plain", "encrypted"])
def recording(request, tmp_path_factory):
    home = tmp_path_factory.mktemp(request.param).resolve()
    keys = new_keys(home) if request.param == "encrypted" else Keys()
    command = [sys.executable, "-m", workload.__name__, home, *filter(None, [keys.file])]
    events = record(command, home / "node")
    return Recording(home, keys, events, list(crash_points(events)))


@pytest.fixture
async def crash(recording, tmp_path, monkeypatch):
    """A function that checks the node after a crash. A failed check leaves the node's directory."""
    monkeypatch.setitem(engines.MODULES, "history", copy_kit.__name__)
    for sync in ("fsync", "fdatasync"):  # they would take most of a check's time
        monkeypatch.setattr(os, sync, lambda _descriptor: None)
    references = [event for event in recording.events if isinstance(event, Reference)]

    async def check(point, loss, events=recording.events):
        directory = tmp_path / f"{point.at}-{loss.name}"
        directory.mkdir()
        choices = random.Random(f"{SEED}/{point.at}")
        write_files(directory, after_crash(events[: point.at], loss, choices))
        try:
            pages = await check_node(
                directory, recording.keys, peer, references, point.acknowledged
            )
        except Exception as error:
            error.add_note(f"{loss} in {directory}, with the seed {SEED!r}, at {point}")
            raise
        shutil.rmtree(directory)
        return pages

    async with copy_kit.Node(recording.home / "peer") as peer:
        yield check


async def check_all(crash, states):
    pages = Counter()
    for point, loss in states:
        pages += await crash(point, loss)
    print(f"{len({point.at for point, _ in states})} crash points, {len(states)} states, {pages}")
    assert pages["served"] > 10 * pages["refused"]


def test_the_recording_has_every_activity(recording):
    for activity, pattern in ACTIVITIES.items():
        assert any(point.path.match(pattern) for point in recording.during(activity)), activity


def test_the_recording_has_every_change(recording, tmp_path):
    def contents(root):
        return {
            path.relative_to(root): path.is_dir() or hash(path.read_bytes())
            for path in root.rglob("*")
        }

    write_files(tmp_path, after_crash(recording.events, Loss.NOTHING, random.Random(0)))
    assert contents(tmp_path) == contents(recording.home / "node")


async def test_a_crash_in_each_activity_loses_nothing(recording, crash):
    choices = random.Random(f"{SEED}/{bool(recording.keys)}")
    points = [choices.choice(recording.during(activity)) for activity in ACTIVITIES]
    states = [(point, choices.choice(list(Loss))) for point in points]
    await check_all(crash, states)


async def test_new_directories_are_durable_with_what_is_in_them(recording, crash):
    """Right after the import and the first pin, and with all volumes and bundles at the end."""
    points = [point for point in recording.points if point.acknowledged]
    imported = next(point for point in points if point.acknowledged[workload.PARENT].has_pages)
    pinned = next(point for point in points if point.acknowledged[workload.PARENT].pins)
    await check_all(crash, [(point, Loss.EVERYTHING) for point in (imported, pinned, points[-1])])


@pytest.mark.long
@pytest.mark.parametrize("loss", Loss, ids=lambda loss: loss.name.lower())
async def test_a_crash_at_any_sync_loses_nothing(recording, crash, loss):
    await check_all(crash, [(point, loss) for point in recording.points])


@pytest.mark.parametrize(
    ("pattern", "activity", "failure"),
    [
        pytest.param(WAL_FILE, "indexing", "acknowledged WAL is lost", id="wal"),
        pytest.param("index/*.images", "WAL deletion", "checksum", id="page-images"),
        pytest.param("volumes", "sweep", "a volume is lost", id="directory"),
    ],
)
async def test_a_missing_sync_is_noticed(recording, crash, pattern, activity, failure):
    """A node without a sync would have made the same recording, but for that sync."""
    events = [
        None if isinstance(event, Sync) and event.path.match(pattern) else event
        for event in recording.events
    ]
    with pytest.raises((AssertionError, CorruptData), match=failure):
        await crash(recording.during(activity)[-1], Loss.EVERYTHING, events)
