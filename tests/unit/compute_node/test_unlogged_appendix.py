"""Unlogged relations that 1.2 saved go only to the next writer, and only if nothing was written.

Tests the rules on constructed bundles and recovery plans, and on a storage node's bundle store.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace
from pathlib import Path

from boreal.quorum import Lineage, RecoveryPlan
from boreal.rpc.generated import storage_pb2
from boreal.types import KEPT_BUNDLES, Epoch, Lsn, NodeName, Timeline
from compute_node.engines.postgres.bundles.unlogged_appendix import appendix, without_appendix
from compute_node.storage.client import BundleFile, BundleManifest
from storage_node.log.bundles import BundleStore

_CONTROL = BundleFile(path="global/pg_control", sha256=b"c" * 32, size_bytes=8192, mode=0o600)
_PIECES = tuple(
    BundleFile(path=f"boreal/unlogged.piece.{n:04}", sha256=bytes([n]) * 32, size_bytes=9, mode=384)
    for n in range(2)
)
_KEPT = BundleManifest(
    redo=Lsn(100),
    end=Lsn(500),
    timeline=Timeline(2),
    epoch=Epoch(3),
    taken_at="",
    files=(_CONTROL, *_PIECES),
)


def plan(*pairs: tuple[int, int]) -> RecoveryPlan:
    lineage = Lineage.of(pairs)
    return RecoveryPlan(lineage=lineage, end=lineage.last.start, source=NodeName("sn-1"))


def test_only_the_next_writer_gets_the_appendix_and_only_at_the_same_wal_end() -> None:
    assert appendix(_KEPT, plan((1, 0), (3, 100), (4, 500))) == list(_PIECES)
    assert not appendix(_KEPT, plan((1, 0), (3, 100), (4, 508)))  # something was written
    assert not appendix(_KEPT, plan((1, 0), (3, 100), (4, 492)))  # the end was cut off
    # A writer came in between, and nothing it wrote to the log survived.
    assert not appendix(_KEPT, plan((1, 0), (3, 100), (4, 500), (5, 500)))
    assert not appendix(without_appendix(_KEPT), plan((1, 0), (3, 100), (4, 500)))


def test_without_appendix_removes_only_the_unlogged_relations() -> None:
    assert without_appendix(_KEPT) == replace(_KEPT, files=(_CONTROL,))


def test_a_storage_node_deletes_the_appendix_with_its_bundle(tmp_path: Path) -> None:
    store = BundleStore.create(tmp_path / "bundles")

    def put(end: int, *contents: bytes) -> None:
        manifest = storage_pb2.BundleManifest(redo_lsn=end - 1, end_lsn=end, epoch=3)
        for content in contents:
            digest = hashlib.sha256(content).digest()
            incoming = store.receive(digest)
            incoming.add(content)
            incoming.finish()
            manifest.files.add(path=f"boreal/{content.decode()}", sha256=digest)
        store.put_manifest(manifest)

    kept = hashlib.sha256(b"kept").digest()
    put(500, b"small", b"kept")
    for newer in range(1, KEPT_BUNDLES):
        put(500 + newer, b"small")
    assert store.missing([kept]) == []
    put(600, b"small")
    assert store.missing([kept]) == [kept]
