"""Goal: a rebuilt copy owes nothing to the node's former copy, or to its former view of the group.

Method: the rebuild's steps on real volumes, with heartbeat responses written by hand.
"""

import asyncio
import time

import pytest

from boreal.types import WAL_SEGMENT_BYTES
from storage_node.config import StorageConfig
from storage_node.log import joining
from storage_node.log.joining import JoiningCopy, NodeParts
from storage_node.log.missed_branches import MissedBranches
from storage_node.log.rebuild import Rebuild
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes
from tests.unit.storage_node.test_membership import OWN, answer, group, learned


@pytest.fixture
def node(tmp_path):
    ports = dict.fromkeys(("log_port", "frames_port", "pages_port", "page_frames_port"), 0)
    config = StorageConfig(name=OWN, zone="a", data_dir=tmp_path, host="", control="", **ports)
    volumes = Volumes(config)
    volumes.create("a", 1, VolumeMetadata(system_identifier=1, start=WAL_SEGMENT_BYTES))
    membership = learned(answer(7, group(range(1, 7))))
    yield NodeParts(
        config=config, volumes=volumes, membership=membership, peers=None, on_change=lambda: None
    )
    volumes.close()


async def test_a_learner_discards_its_former_copy(node):
    parts = node.config, node.volumes, node.membership
    rebuild = Rebuild(*parts, MissedBranches(*parts, node.on_change), node.on_change)
    await rebuild._discard_useless()
    assert node.volumes.get("a")
    node.membership.learn(OWN, answer(7, group(range(2, 8), learner=OWN), version="2"))
    await rebuild._discard_useless()
    assert not node.volumes.get("a")


async def test_a_barrier_waits_for_members_learned_after_the_loss(node, monkeypatch):
    monkeypatch.setattr(joining, "QUARANTINE_S", 0)
    sent_before = time.monotonic()
    waiting = asyncio.create_task(JoiningCopy("a", node).until_member(node.volumes.get("a")))
    for sent_at in (sent_before, time.monotonic()):
        assert not (await asyncio.wait([waiting], timeout=0.01))[0]
        node.membership.learn(OWN, answer(7, group(range(1, 7))), sent_at)
    await waiting
