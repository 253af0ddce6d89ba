"""Goal: whatever bit flips under pages/, a page process ends up with the right pages or asks for a
rebuild, also if it is killed while it repairs.

Method: three real page processes with the WAL that a stock PostgreSQL wrote (all kinds of indexes,
an unlogged table, a copied database). Bits of every kind of file are flipped by seed. The result is
compared with a peer's digests and checked offline.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import signal
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from boreal.errors import BorealError, UnknownOutcome, Unreachable
from boreal.rpc.edge import calling, open_channel, volume_ref
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.security.encryption import Keys
from boreal.types import Lsn
from storage_node.pages import process as page_process
from tests.support.ports import free_ports
from tests.support.storage_node.page_scrub_kit import Findings, flip, offline_check, scrub
from tests.support.storage_node.page_volume_kit import (
    EPOCH,
    VOLUME,
    append,
    fill_store,
    make_segment,
    storage_config,
)
from tests.support.storage_node.recorded_run import RecordedRun
from tests.support.storage_node.segment_kit import new_keys
from tests.support.waiting import TIMEOUT_S, until_async

pytestmark = [pytest.mark.long, pytest.mark.parametrize("encrypted", [False, True])]

_RETAIN_BYTES = 2 << 20
_LMDB_ROUNDS = 6


class _Node:
    """A page process; the test plays its log process."""

    def __init__(self, directory: Path, run: RecordedRun, keys: Keys) -> None:
        config = storage_config(directory, *free_ports(2))
        self.config = replace(config, retain_log_bytes=_RETAIN_BYTES, keys=keys)
        self.address = f"{config.host}:{config.pages_port}"
        self.segment = make_segment(self.config, run)
        self.pages = self.segment.layout.pages
        append(self.segment, run, run.snapshots[-1].lsn)
        fill_store(self.pages, run, self.segment.cipher).close()
        self.process = page_process.start(self.config)

    async def ready(self, lsn: Lsn) -> None:
        """Wait until it has indexed up to `lsn`."""
        request = storage_pb2.ListRelationsRequest(volume=volume_ref(VOLUME, EPOCH), lsn=lsn)
        async with open_channel(self.address) as channel:
            stub = storage_pb2_grpc.StoragePagesStub(channel)
            with calling(self.address, "ListRelations"):
                async for _ in stub.ListRelations(request, timeout=TIMEOUT_S, wait_for_ready=True):
                    pass

    async def kill(self) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.process.pid, signal.SIGKILL)
        await self.process.ended()
        self.process.stop()

    def start(self) -> None:
        self.process = page_process.start(self.config)

    def close(self) -> None:
        self.process.stop()
        self.segment.close()


async def _scrub_and_repair(node: _Node, peers: list[str]) -> Findings:
    found = await scrub(node.address, peers)
    for _ in range(100):
        if node.segment.shared.page_suspects and not found.needs_rebuild:
            more = await scrub(node.address, peers, suspects_only=True)
            found.damages += more.damages
            found.needs_rebuild = more.needs_rebuild
    return found


async def test_bits_flip_in_every_kind_of_file(
    tmp_path: Path, recorded_run: RecordedRun, *, encrypted: bool
) -> None:
    chance, last = random.Random(encrypted), recorded_run.snapshots[-1].lsn
    keys = new_keys(tmp_path) if encrypted else Keys()
    with ExitStack() as stack:
        node, *others = (
            stack.enter_context(closing(_Node(tmp_path / name, recorded_run, keys)))
            for name in "abc"
        )
        peers = [other.address for other in others]
        for each in node, others[0]:
            each.segment.shared.gc_horizon = Lsn(last - _RETAIN_BYTES)
        for each in node, *others:
            await each.ready(last)
        await until_async(lambda: node.segment.shared.gc_cutoff >= last - 2 * _RETAIN_BYTES)
        assert (await scrub(node.address, peers)).damages == []

        for path in node.pages.glob("*/*.images"):
            for _ in range(40):
                with suppress(FileNotFoundError):  # compacted meanwhile
                    flip(path, chance)
        for path in sorted(node.pages.glob("*/*.layer"))[-3:]:
            flip(path, chance)
        for _ in range(2):
            scrubbing = asyncio.create_task(scrub(node.address, peers))
            await asyncio.wait([scrubbing], timeout=chance.random() / 2)
            await node.kill()
            with suppress(Unreachable, UnknownOutcome):
                await scrubbing
            node.start()
            await node.ready(last)
        found = await _scrub_and_repair(node, peers)

        assert (found.unrepaired, found.needs_rebuild) == ([], False)
        assert (await scrub(node.address, peers)).damages == []
        await node.kill()
        assert offline_check(node.config) == []

        await _flip_in_lmdb(node, peers, last, chance)


async def _flip_in_lmdb(node: _Node, peers: list[str], last: Lsn, chance: random.Random) -> None:
    """Most of such a file is free space, so the bits are taken from bytes that are not zero."""
    sound = shutil.copytree(node.pages, node.config.data_dir / "sound")
    for number in range(_LMDB_ROUNDS):
        path = node.pages / ("index" if number % 2 else "imports") / "data.mdb"
        used = [at for at, byte in enumerate(path.read_bytes()) if byte]
        for at in chance.sample(used, 3):
            flip(path, chance, range(at, at + 1))
        node.start()
        with suppress(BorealError):
            await node.ready(last)
        try:
            found = await _scrub_and_repair(node, peers)
        except Unreachable, UnknownOutcome:  # it died, which the log process takes for damage
            found = Findings(needs_rebuild=True)
        if not found.needs_rebuild:
            assert found.unrepaired == []
            assert (await scrub(node.address, peers)).damages == []
        await node.kill()
        assert found.needs_rebuild or offline_check(node.config) == []
        shutil.rmtree(node.pages)
        shutil.copytree(sound, node.pages)
