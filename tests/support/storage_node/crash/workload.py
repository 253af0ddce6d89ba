"""The life of a storage node that is recorded: `python -m ...workload HOME [KEY_FILE]`.

The node is copy_kit.py's, in HOME/node. The peer from which it rebuilds a volume is in HOME/peer.
"""

import asyncio
import hashlib
import sys
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import replace
from functools import partial
from pathlib import Path

from boreal import engines
from boreal.engines.postgres.wal import Rmgr
from boreal.quorum import Lineage
from boreal.rpc.edge import volume_ref
from boreal.rpc.frames import frame
from boreal.rpc.generated import storage_pb2
from boreal.security.encryption import Keys
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES
from storage_node.index import image_store
from storage_node.index.image_reclaim import Reclaimer
from storage_node.index.page_index import PageIndex
from storage_node.log.garbage_collection import LogTrimmer
from storage_node.log.state_file import VolumeMetadata
from storage_node.log.volumes import Volumes
from storage_node.pages import materialization, peer_copy
from storage_node.pages.compaction import Compaction
from storage_node.pages.garbage_collection import GarbageCollector
from storage_node.pages.idle_materialization import IdleMaterializer
from storage_node.pages.sweep import Sweeper
from tests.support.storage_node import copy_kit
from tests.support.storage_node.copy_kit import Node, append_wal
from tests.support.storage_node.crash.notes import Acknowledged, Activity, Reference
from tests.support.storage_node.crash.recording import note
from tests.support.storage_node.history import History
from tests.support.storage_node.history_kit import history_store
from tests.support.storage_node.page_volume_kit import EPOCH, make_branch
from tests.support.waiting import TIMEOUT_S, until_async
from tests.support.wal_builder import body

PARENT, BRANCH, REBUILT = "parent", "branch", "rebuilt"
_READER = "db-2"
_SEED = 1
_ROUND_BYTES = 100_000
"""The WAL between two states: more than a layer, and a third of what starts garbage collection."""
_STEPS_PER_ROUND = 50


@contextmanager
def activity(name):
    note(Activity(name, +1))
    try:
        yield
    finally:
        note(Activity(name, -1))


def note_calls(owner, method_name, name):
    """Note each call of an asynchronous method as an activity."""
    method = getattr(owner, method_name)

    async def noted(*arguments, **options):
        with activity(name):
            return await method(*arguments, **options)

    setattr(owner, method_name, noted)


def add_filler(history, size_bytes):
    """Add a record that changes no page. It takes a check far less time than many small ones."""
    history.wal.add(Rmgr.LOGICALMSG, 0, body(history.random.randbytes(size_bytes)))


def grow(history, rounds=1):
    """Add rounds of WAL with a state after each, and return the last state."""
    for _ in range(rounds):
        for _ in range(_STEPS_PER_ROUND):
            add_filler(history, _ROUND_BYTES // _STEPS_PER_ROUND)
            history.step()
        history.remember()
    return history.states[-1]


class Volume:
    """Makes the requests for one volume of the recorded node, and notes the acknowledgements."""

    def __init__(self, node, name, history):
        self.node, self.name, self.history = node, name, history
        self.acknowledged = Acknowledged(volume=name)

    @property
    def segment(self):
        return self.node.segment(self.name)

    @property
    def pages(self):
        return self.node.pages.opened(self.name)

    def note(self, **changes):
        self.acknowledged = replace(self.acknowledged, **changes)
        note(self.acknowledged)

    def note_reference(self):
        wal, lineage = self.history.wal, self.segment.state.lineage
        note(Reference(self.name, lineage, wal.start, bytes(wal.data), self.history.states))

    def create(self):
        history = self.history
        metadata = VolumeMetadata(system_identifier=4711, start=history.start, engine="history")
        self.node.log.create(self.name, EPOCH, metadata)
        self.note(epoch=EPOCH, wal_end=history.start)
        with activity("import"):
            history_store(self.segment, history).close()
        self.note(has_pages=True)
        self.append(history.wal.end)

    def append(self, end, *, in_c=False):
        """Append the history's WAL up to `end`. C leaves an append to a new file to Python."""
        segment, start = self.segment, self.history.start
        at, epoch = segment.state.scl, segment.state.promised
        data = bytes(self.history.wal.data[at - start : end - start])
        if in_c:
            request = storage_pb2.AppendRequest(
                volume=volume_ref(self.name, epoch), start_lsn=at, data=data, vdl=end
            )
            with activity("appends in C"):
                segment.append_frame(frame(request.SerializeToString()), WAL_SEGMENT_BYTES)
        if segment.state.scl < end:
            with activity("appends"):
                append_wal(segment, at, data, end)
        # A plain volume may lose the beginning of an incomplete record (docs/internals/log.md).
        if segment.cipher.encrypted or end == self.history.wal.end:
            self.note(wal_end=end)

    async def write(self, rounds=1):
        """Append rounds of new WAL in pieces, and return the last state once it has page images."""
        for _ in range(rounds):
            state = grow(self.history)
            self.append(state.lsn - _ROUND_BYTES // 2)
            self.append(state.lsn, in_c=True)
            await self.pages.wait_for(state.lsn, self.segment.state.promised, TIMEOUT_S)
        await until_async(lambda: not self.pages.gauges.pending_layers, "idle materialization")
        return state

    def store_bundle(self):
        bundles, lsn = self.segment.bundles, self.segment.state.scl
        content = self.history.random.randbytes(2000)
        file = storage_pb2.BundleFile(sha256=hashlib.sha256(content).digest())
        manifest = storage_pb2.BundleManifest(redo_lsn=lsn, end_lsn=lsn, epoch=EPOCH, files=[file])
        incoming = bundles.receive(file.sha256)
        incoming.add(content)
        incoming.finish()
        bundles.put_manifest(manifest)
        self.note(bundle=content)

    def change_writer(self):
        """Append WAL that reaches no quorum, and have the next writer truncate it."""
        segment, abandoned = self.segment, deepcopy(self.history)
        end, epoch = segment.state.scl, segment.state.promised + 1
        add_filler(abandoned, 4 * _ROUND_BYTES)  # into the next file
        append_wal(segment, end, abandoned.wal.data[end - abandoned.start :], end)
        segment.fence(epoch)
        self.note(epoch=epoch)
        with activity("truncation"):
            segment.adopt(epoch, Lineage.of([*segment.state.lineage.entries, (epoch, end)]))
        grow(self.history)  # which the next append brings

    async def branch(self, name, bundle_state):
        """Make a branch at the end of the WAL. It starts from the bundle at `bundle_state`."""
        node, lsn = self.node, self.history.wal.end
        branch = Volume(node, name, deepcopy(self.history))
        branch.history.random.seed(name)
        with activity("branch"):
            made = await make_branch(node.config, node.pages, self.name, self.segment, name, lsn)
            node.log.add(name, made)
        branch.note(
            epoch=made.state.promised,
            wal_end=lsn,
            has_pages=True,
            gc_horizon=bundle_state.lsn,
            bundle=self.acknowledged.bundle,
        )
        return branch

    async def collect(self, state):
        """Collect garbage up to a state, and delete the first WAL file."""
        self.note(gc_horizon=state.lsn)
        await self.node.collect(self.name, state.lsn)
        await until_async(lambda: self.segment.shared.gc_cutoff == self.pages.gauges.gc_cutoff)
        with activity("WAL deletion"):
            await LogTrimmer(self.node.log)._trim(self.name, self.segment)
        await until_async(lambda: not self.pages.gauges.sweeping, "the sweep")

    async def pin(self, state):
        """Move the reader's pin to a state."""
        self.note(pins=())
        await self.pages.pin_reader_point(_READER, state.lsn)
        self.note(pins=(state.lsn,))

    async def unpin(self):
        """Release the reader's pin, and wait until a sweep has deleted pages."""
        before = self.node.stored_pages(self.name)
        self.note(pins=())
        await self.pages.unpin_branch_point(f"reader/{_READER}")
        await until_async(lambda: not self.pages.gauges.sweeping, "the sweep")
        assert self.node.stored_pages(self.name) < before


async def restart(node):
    """Open the directory again as after a kill, so that recovery is recorded too."""
    await node.stop()
    with activity("restart"):
        node.log = Volumes(node.config)
        await node.start()


async def write_and_collect(node):
    history = History(_SEED)
    # The pages are imported shortly before the end of the first WAL file.
    while (room_bytes := -history.wal.end % WAL_SEGMENT_BYTES - 4 * _ROUND_BYTES) > 0:
        add_filler(history, min(room_bytes, 1 << 19))
    history.import_lsn, history.states = history.wal.end, []
    history.remember()

    parent = Volume(node, PARENT, history)
    parent.create()
    await parent.pin(history.states[0])
    await parent.pin(await parent.write())
    parent.change_writer()
    at_bundle = await parent.write()
    parent.store_bundle()
    await restart(node)
    await parent.write()
    branch = await parent.branch(BRANCH, at_bundle)
    await parent.collect(await parent.write(rounds=2))
    await parent.unpin()
    with activity("shrinking"):
        await parent.pages.materialization.index.images.database.shrink()
    await branch.collect(await branch.write(rounds=3))
    await parent.write()
    parent.note_reference()
    branch.note_reference()


async def rebuild(node, peer):
    history = History(_SEED + 1)
    peer.create(REBUILT, history)
    pinned, horizon, _ = grow(history), grow(history, rounds=2), grow(history)
    await peer.append(REBUILT, history)
    await peer.pages.opened(REBUILT).pin_reader_point(_READER, pinned.lsn)
    await peer.collect(REBUILT, horizon.lsn)
    with activity("rebuild"):
        await node.replace(peer, [REBUILT])
    rebuilt = Volume(node, REBUILT, history)
    rebuilt.note(
        epoch=EPOCH,
        wal_end=history.wal.end,
        has_pages=True,
        gc_horizon=horizon.lsn,
        pins=(pinned.lsn,),
    )
    rebuilt.note_reference()


async def main(home, key_file=None):
    engines.MODULES["history"] = copy_kit.__name__
    # A hundred pages then take several image files and batches, and get their images at once.
    image_store.MIN_FILE_BYTES = 2048
    peer_copy.BATCH_BYTES = 16 * PAGE_BYTES
    materialization.Compaction = partial(Compaction, quiet_s=0.01)
    note_calls(PageIndex, "seal", "indexing")
    note_calls(IdleMaterializer, "run", "page images")
    note_calls(GarbageCollector, "_store_pages", "garbage collection")
    note_calls(Sweeper, "_commit", "sweep")
    note_calls(Reclaimer, "_compact", "compaction")
    async with Node(home / "node", Keys(file=key_file)) as node:
        await write_and_collect(node)
        async with Node(home / "peer") as peer:
            await rebuild(node, peer)
    note(None)  # so that the last stores to mapped files are recorded


if __name__ == "__main__":
    asyncio.run(main(*map(Path, sys.argv[1:])))
