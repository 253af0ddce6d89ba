"""Which states the storage nodes' copies contradict, and which copy replaces them. Pure."""

import hashlib

import pytest

from boreal.errors import CorruptData, NotNow
from boreal.rpc.generated.recovery_pb2 import CatalogManifest
from control_plane.recovery import rules
from control_plane.recovery.restore import Copy

NODES = [f"sn-{number}" for number in range(1, 7)]


def manifest(revision, stores=(), fleet="ours"):
    sha256 = hashlib.sha256(b"store").digest()
    listed = {
        name: CatalogManifest.Store(revision=number, sha256=sha256)
        for name, number in {".": revision, **dict(stores)}.items()
    }
    return CatalogManifest(fleet=fleet, revision=revision, stores=listed, nodes=NODES)


@pytest.mark.parametrize(
    ("revisions", "cause"),
    [
        ({".": 8, "clusters/dev": 5}, "revision 8, and they have 9"),
        ({".": 9, "clusters/dev": 4}, "state of dev is older"),
        ({".": 10, "clusters/dev": 4}, "state of dev is older"),
        ({".": 9}, "state of dev is missing"),
        ({".": 9, "clusters/dev": 0}, "state of dev is missing"),
        ({".": 9, "clusters/dev": 5, "clusters/new": 0}, ""),
        ({".": 9, "clusters/dev": 10}, ""),  # it was killed while it published
        ({".": 10}, ""),  # dev was dropped
    ],
)
def test_an_older_or_missing_store_is_contradicted_by_the_nodes_copy(revisions, cause):
    found = rules.contradiction(revisions, manifest(9, {"clusters/dev": 5, "clusters/.old-1": 2}))
    assert cause in found if cause else not found


def test_three_nodes_without_a_copy_confirm_nothing():
    assert not rules.confirms([0, 0, 0])
    assert all(map(rules.confirms, ([7, 7, 7], [0, 0, 0, 7])))


def test_the_newest_copy_of_the_majoritys_fleet_is_chosen():
    copies = {"sn-1": manifest(7), "sn-2": manifest(9), "sn-3": manifest(99, fleet="other")}
    assert rules.newest(copies) == ("sn-2", NODES[2:])


def test_a_read_quorum_of_copies_is_enough():
    rules.check_enough(NODES[3:])
    with pytest.raises(NotNow, match="--force"):
        rules.check_enough(NODES[2:])
    with pytest.raises(NotNow, match="earlier release"):
        rules.newest({})


@pytest.mark.parametrize(
    ("directory", "content"),
    [("clusters/dev", b"stone"), ("clusters/..", b"store"), ("/clusters/dev", b"store")],
)
def test_a_damaged_copy_is_refused(directory, content):
    with pytest.raises(CorruptData):
        Copy.verified(manifest(1, {directory: 1}), [content])
