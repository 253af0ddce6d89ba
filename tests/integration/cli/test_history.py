"""Goal: `boreal history` names the oldest state that can really be had.

Method: reports of nodes as they may be, and the real command against a control plane of our own.
"""

from __future__ import annotations

import json
from datetime import datetime

import pytest

from boreal.local.cluster import ClusterConfig
from boreal.rpc.generated import common_pb2, control_pb2
from boreal_cli.history import history_of, to_lines
from tests.support.cli.kit import Control, boreal_meanwhile, serving

_AT_MS = 1_766_232_000_123


def status(*reach: int, volume: str = "v", epoch: int = 1) -> control_pb2.ClusterStatus:
    """A storage node for each, with what it can go back to."""
    return control_pb2.ClusterStatus(
        volume=common_pb2.VolumeRef(volume_id="v"),
        storage=[
            control_pb2.StorageNodeStatus(
                segments=[
                    control_pb2.SegmentReport(
                        volume_id=volume,
                        promised_epoch=epoch,
                        start_lsn=1000,
                        scl=9000 + n,
                        history_lsn=lsn,
                        history_unix_ms=_AT_MS + lsn * 1000 if lsn else 0,
                    )
                ]
            )
            for n, lsn in enumerate(reach)
        ],
    )


@pytest.mark.parametrize(
    ("known", "oldest"),
    [
        (status(5, 5, 5, 5, 5, 5), 5),
        (status(9, 5, 5, 7, 8, 5), 7),  # four have it
        (status(5, 5, 5, 0, 0, 8), 8),
        (status(5, 5, 5, 0, 0, 0), 0),
        (status(5, 5, 5, 5, volume="another"), 0),
        (status(5, 5, 5, 5, epoch=0), 0),  # copies that are lost
        (status(), 0),
    ],
)
def test_a_state_counts_once_four_nodes_have_it(
    known: control_pb2.ClusterStatus, oldest: int
) -> None:
    found = history_of(known)
    assert found.oldest == oldest
    assert (found.oldest_at is None) == (oldest == 0)
    assert ("no state" in to_lines(found)[0]) == (oldest == 0)


@pytest.mark.parametrize(("present_reach", "oldest"), [(40, 5), (50, 5), (120, 120)])
def test_the_history_goes_on_before_a_backtrack_unless_there_is_a_gap(present_reach, oldest):
    known = status(*[present_reach] * 6)
    known.storage.extend(status(*[5] * 6, volume="former").storage)
    known.used_volumes.add(volume_id="former")
    known.used_volumes.add(volume_id="v", from_lsn=50, from_unix_us=(_AT_MS + 100_000) * 1000)
    found = history_of(known)
    assert (found.oldest, found.oldest_unix_ms) == (oldest, _AT_MS + oldest * 1000)
    del known.used_volumes[0]
    assert history_of(known).oldest_unix_ms == _AT_MS + max(present_reach, 100) * 1000


async def test_people_and_programs_are_told(config: ClusterConfig) -> None:
    control = Control()
    control.status = status(5, 5, 5, 5, 5, 5)
    async with serving(config, control):
        told = await boreal_meanwhile(config.data_dir, "history")
        found = json.loads((await boreal_meanwhile(config.data_dir, "history", "--json")).output)
    assert "goes back to  20" in told.output
    assert "(0/5)" in told.output
    assert found["oldest_lsn"] == "0/5"
    assert datetime.fromisoformat(found["oldest_at"]).timestamp() == _AT_MS // 1000 + 5
    assert found["log_bytes"] == 8005
