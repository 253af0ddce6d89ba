"""The commit thread computes the same VDL as `DurabilityTracker`.

Method: the simulator's writers run under random faults. Each acknowledgement that one of them
counts is then sent to the real C thread, which starts from the SCLs that the tracker had before.
"""

from __future__ import annotations

import ctypes
import os
import socket
from contextlib import ExitStack

import pytest

from boreal.quorum import DurabilityTracker
from boreal.rpc.frames import frame
from boreal.rpc.generated import storage_pb2
from boreal.system import libraries
from compute_node.shipping.commit_thread_state import RECEIVED_BYTES, ThreadState
from tests.support.quorum.simulator import run_fleet_seed, run_seed


def vdl_in_c(vdl, scls, node, scl):
    """The VDL that the database server receives after one acknowledgement; `vdl` if it is none."""
    state, end = ThreadState(vdl=vdl, quorum=4, link_count=len(scls)), max(scl, *scls.values())
    state.wal.end, state.wal.limit = end, end + RECEIVED_BYTES
    with ExitStack() as stack:
        server, source, storage, link = map(
            stack.enter_context, (*socket.socketpair(), *socket.socketpair())
        )
        state.stop, state.wakeup = os.eventfd(0), os.eventfd(0)
        stack.callback(os.close, state.stop)
        stack.callback(os.close, state.wakeup)
        state.source.channel.socket = source.fileno()
        state.groups.end = vdl
        state.wal.start, state.wal.capacity_bytes = end, 1  # it has no WAL to send to the node
        for native, (name, known) in zip(state.links, scls.items(), strict=False):
            native.channel.socket, native.scl = link.fileno() if name == node else -1, known
            native.in_flight, native.sent_end = name == node, scl
        ack = storage_pb2.AppendResponse(ack=storage_pb2.AppendAck(scl=scl))
        storage.sendall(frame(ack.SerializeToString()))
        storage.close()  # the thread ends at this, after it has counted the acknowledgement
        library = libraries.load("boreal_commit")
        assert library.boreal_commit_start(ctypes.byref(state)) & 0xFF
        os.eventfd_read(state.wakeup)
        library.boreal_commit_stop(ctypes.byref(state))
        source.close()
        return int.from_bytes(server.recv(8), "little") or vdl


@pytest.mark.parametrize("run", [run_seed, run_fleet_seed])
def test_the_vdl_is_the_same(run, monkeypatch):
    trace, acked = [], DurabilityTracker.acked

    def recording(tracker, node, scl):
        before = tracker.vdl, dict(tracker.scls)
        vdl = acked(tracker, node, scl)
        if scl >= before[1][node]:  # on one connection, a node's SCL never goes back
            trace.append((*before, node, scl, vdl))
        return vdl

    monkeypatch.setattr(DurabilityTracker, "acked", recording)
    for seed in range(8):
        run(seed, actions=600)
    advances = sum(vdl > before for before, *_, vdl in trace)
    assert 20 < advances < len(trace) - 20
    for *event, vdl in trace:
        assert vdl_in_c(*event) == vdl, event
