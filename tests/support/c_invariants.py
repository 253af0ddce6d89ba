"""Calls of the C libraries that violate an invariant. Run `python -m MODULE CASE DIRECTORY`.

Each case makes its call twice: as Boreal does, which must succeed, and then with the fault that a
bug in the Python caller could have. In between it copies `stored` to `before`, in the directory.
"""

import ctypes
import os
import resource
import shutil
import socket
import sys
from array import array
from functools import partial
from pathlib import Path

from boreal.engines.native_redo import Run
from boreal.rpc.edge import volume_ref
from boreal.rpc.frames import frame
from boreal.rpc.generated import storage_pb2
from boreal.security.encryption import NO_CIPHER
from boreal.system import libraries
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, VolumeId
from compute_node.shipping.commit_thread_state import RECEIVED_BYTES, ThreadState
from storage_node.index.image_format import ImageFormat
from storage_node.index.layer import OpenLayer
from storage_node.index.layer_file import LayerImage
from storage_node.index.page_table import LISTED, address_of
from storage_node.native_cipher import NativeCipher, cipher_address
from storage_node.pages.batch import _Batch
from tests.support.storage_node.segment_kit import new_keys, new_segment


def append(stored, fault, *, encrypted=True):
    segment = new_segment(stored, Lsn(WAL_SEGMENT_BYTES), new_keys(stored) if encrypted else None)
    segment.stage(1, WAL_SEGMENT_BYTES, bytes(100), 0)
    segment.flush()
    for _ in range(2):
        request = storage_pb2.AppendRequest(
            volume=volume_ref(VolumeId("vol-1"), 1), start_lsn=segment.state.scl, data=b"x" * 100
        )
        assert segment.append_frame(frame(request.SerializeToString()), 1 << 40)
        yield
        fault(segment)


def misplace_file(segment):
    segment._log.last_file.start += 8


def omit_cipher(segment):
    segment._log.last_file.hand_over = lambda _state: None


def clear_salt(segment):
    NativeCipher.from_address(cipher_address(segment.cipher)).salt[:] = bytes(16)


def exhaust_nonces(segment):
    NativeCipher.from_address(cipher_address(segment.cipher)).next_nonce = 2**64 - 1


def write_layer(stored, fault):
    layer = OpenLayer(Lsn(8), lambda *_: None, log_bytes=1 << 20, hot_at=4)
    for number in (1, 2):
        layer.pages.add(bytes([number]) * 17, 8 * number)
    LayerImage(layer).write(stored)
    yield
    listed = layer.pages.listed()
    layer.pages.listed = lambda: fault(listed[: LISTED.size], listed[LISTED.size :])
    LayerImage(layer).write(stored)


def write_image(stored):
    for page_bytes in (PAGE_BYTES, 1 << 16):
        encoder = ImageFormat(page_bytes=page_bytes, key_bytes=1, cipher=NO_CIPHER, aad_prefix=b"")
        (stored / "images").write_bytes(encoder.encode([b"k"], [os.urandom(page_bytes)])[0])
        yield


def redo_batch(stored, **fault):
    def apply(records=1, end=100):
        page = ctypes.create_string_buffer(PAGE_BYTES)
        blocks, first, stop, step = (array("I", [number]) for number in (0, 0, 1, 1))
        arrays = blocks, array("Q", [8]), first, stop, (ends := array("Q", [0])), step
        batch = _Batch(ctypes.addressof(page), *map(address_of, arrays), 1, PAGE_BYTES)
        redo = ctypes.CFUNCTYPE(ctypes.c_size_t)(lambda: records)
        libraries.load("boreal_native").boreal_batch_apply(
            ctypes.byref(batch), redo, ctypes.byref(Run(until=100, end=end)), ctypes.c_size_t(1)
        )
        (stored / "progress").write_text(f"{first[0]} records, up to {ends[0]}")

    apply()
    yield
    apply(**fault)


def release_commits(stored, **fault):
    def release(quorum=4, scl=100):
        state = ThreadState(quorum=quorum, link_count=6, stop=os.eventfd(0), wakeup=os.eventfd(0))
        state.wal.end, state.wal.limit, state.wal.capacity_bytes = 100, 100 + RECEIVED_BYTES, 1
        for link in state.links:
            link.channel.socket, link.scl = -1, scl
        server, source = socket.socketpair()
        server.shutdown(socket.SHUT_WR)  # the thread ends at this, after it has sent the VDL
        state.source.channel.socket = source.fileno()
        library = libraries.load("boreal_commit")
        library.boreal_commit_start(ctypes.byref(state))
        with server, source, (stored / "released").open("ab") as released:
            released.write(server.recv(8))
            library.boreal_commit_stop(ctypes.byref(state))

    release()
    yield
    release(**fault)


CASES = {
    "a WAL file begins at a segment boundary": partial(
        append, fault=misplace_file, encrypted=False
    ),
    "a WAL file is either plain or encrypted": partial(append, fault=omit_cipher),
    "a cipher has a random salt": partial(append, fault=clear_salt),
    "the nonce counter never wraps around": partial(append, fault=exhaust_nonces),
    "a layer's keys ascend": partial(write_layer, fault=lambda first, second: second + first),
    "a layer has all entries of its table": partial(write_layer, fault=lambda first, _: first),
    "a page record's length fits its field": write_image,
    "redo applies only the records that it is given": partial(redo_batch, records=2),
    "a page has no record that ends past its LSN": partial(redo_batch, end=108),
    "a write quorum is a majority of the storage nodes": partial(release_commits, quorum=3),
    "only received WAL becomes durable": partial(release_commits, scl=108),
}
"""By the invariant's name: a generator that yields after its valid call."""


def main(name, directory):
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    stored = Path(directory, "stored")
    stored.mkdir()
    calls = CASES[name](stored)
    next(calls)
    shutil.copytree(stored, stored.with_name("before"))
    next(calls, None)


if __name__ == "__main__":
    main(*sys.argv[1:])
