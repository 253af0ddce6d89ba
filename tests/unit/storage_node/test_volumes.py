"""Goal: idle volumes cost almost nothing, and one that the disk kept from opening is opened later.

Method: a node's volumes with a fake clock; which are due on which tick, and which are served.
"""

from __future__ import annotations

import errno
import os
import time
from collections import Counter
from pathlib import Path

from boreal.types import WAL_SEGMENT_BYTES, Epoch, Lsn, VolumeId
from storage_node.log.segment import Segment
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes
from tests.support.storage_node.page_volume_kit import storage_config

COUNT = 24


def test_idle_volumes_are_visited_less_often_the_more_there_are(tmp_path: Path) -> None:
    config = storage_config(tmp_path)
    volumes, now = Volumes(config), [0.0]
    metadata = VolumeMetadata(system_identifier=7, start=Lsn(WAL_SEGMENT_BYTES))
    for number in range(COUNT):
        layout = config.volume(VolumeId(f"vol-{number:02}"))
        Segment.create(layout, Epoch(1), metadata).close()
        volumes.add(VolumeId(layout.root.name), Segment(layout, clock=lambda: now[0]))
    everybody = {volume for volume, _ in volumes}
    assert {volume for volume, _ in volumes.due_for_tick(1)} == everybody  # as far as is known
    now[0] += 1000.0
    busy = volumes.find("vol-07")
    looks: Counter[str] = Counter()
    for turn in range(8 * COUNT):
        busy.note_writer_append(with_data=True, pgmrpl=0)
        looks.update(volume for volume, _ in volumes.due_for_tick(turn))
    assert looks.pop("vol-07") == 8 * COUNT
    assert looks == dict.fromkeys(everybody - {"vol-07"}, 8)  # not 24 times
    woken = volumes.find("vol-12")
    woken.note_writer_append(with_data=True, pgmrpl=0)
    assert "vol-12" in {
        volume for volume, _ in volumes.due_for_tick(8)
    }  # a turn that is not for all
    volumes.close()


def test_a_volume_is_opened_again_after_a_failed_sync_but_not_after_damage(tmp_path, monkeypatch):
    config, now, attempts = storage_config(tmp_path), [0.0], []
    metadata = VolumeMetadata(system_identifier=7, start=Lsn(WAL_SEGMENT_BYTES))
    config.volumes_dir.mkdir(parents=True, exist_ok=True)
    for name in ("damaged", "sound"):
        Segment.create(config.volume(VolumeId(name)), Epoch(1), metadata).close()
    config.volume(VolumeId("damaged")).state.write_bytes(b"damage")

    def failing(_descriptor):
        attempts.append(now[0])
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    with monkeypatch.context() as disk:
        disk.setattr(os, "fsync", failing)
        volumes = Volumes(config)
        for now[0] in range(1, 10):
            volumes.reopen_due()
    assert attempts == [0, 1, 2, 4, 8]
    assert set(volumes.broken) == {"damaged", "sound"}
    now[0] = 16
    volumes.reopen_due()
    assert set(volumes.broken) == {"damaged"}
    assert volumes.find("sound").healthy
    volumes.close()
