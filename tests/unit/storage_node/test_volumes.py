"""Goal: idle volumes cost almost nothing, and a written one is visited at once.

Method: a node's volumes with a fake clock; which are due on which tick.
"""

from __future__ import annotations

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
