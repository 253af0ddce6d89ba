"""The WAL buffer, group commit and the outbox keep their invariants, tested against a model."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from boreal.errors import BelowLogStart, Internal, StaleEpoch
from boreal.quorum import SIX_WAY, DurabilityTracker
from boreal.rpc.frames import FrameReader
from boreal.rpc.generated import storage_pb2
from boreal.types import Lsn, NodeName, VolumeId
from compute_node.shipping.group_commit import GroupCommit
from compute_node.shipping.outbox import SLACK_BYTES, Outbox
from compute_node.shipping.wal_buffer import WalBuffer
from tests.support.compute_node.shipping import LINEAGE, START


@given(
    capacity=st.integers(1, 64),
    steps=st.lists(
        st.tuples(st.integers(0, 40), st.integers(0, 64), st.integers(0, 5)), max_size=40
    ),
)
def test_the_buffer_holds_the_newest_bytes_and_never_drops_unreleased_wal(
    capacity: int, steps: list[tuple[int, int, int]]
) -> None:
    buffer, model, released = WalBuffer(START, capacity), bytearray(), START
    for size, settled, wanted in steps:
        data = bytes((len(model) + n) % 251 for n in range(size))
        overlap = min(wanted, len(model))
        pushed = bytes(model[len(model) - overlap :]) + data
        if buffer.end + size - released > capacity:
            with pytest.raises(Internal):
                buffer.push(Lsn(buffer.end - overlap), pushed)
        else:
            buffer.push(Lsn(buffer.end - overlap), pushed)
            model += data
        released = max(released, Lsn(min(START + settled, buffer.end)))
        buffer.release(released)
        assert buffer.end == START + len(model)
        assert buffer.start <= released <= buffer.end
        assert buffer.end - buffer.start == min(len(model), capacity)
        for at in range(buffer.start, buffer.end + 1):
            assert buffer.read(Lsn(at), buffer.end) == model[at - START :]
        if buffer.start > START:
            with pytest.raises(BelowLogStart):
                buffer.read(Lsn(buffer.start - 1), buffer.end)


class StoppedClock:
    """Stands in for the event loop, of which unthrottled groups need only the time."""

    def time(self) -> float:
        return 0.0


def small_outbox(on_vdl: Callable[[Lsn], None] = lambda _: None) -> Outbox:
    return Outbox(
        volume=VolumeId("v"),
        lineage=LINEAGE,
        start=START,
        tracker=DurabilityTracker(SIX_WAY, START),
        buffer_bytes=1000,
        on_vdl=on_vdl,
        group_commit=GroupCommit(START, lambda: None, StoppedClock()),
    )


@given(st.data())
def test_the_vdl_is_what_four_nodes_hold_and_each_is_sent_every_byte_once(
    data: st.DataObject,
) -> None:
    names = [NodeName(f"sn-{n}") for n in range(1, 7)]
    vdls: list[Lsn] = []
    outbox = small_outbox(vdls.append)
    scls: dict[NodeName, Lsn] = {}
    logs = {name: bytearray() for name in names}
    pushed = bytearray()
    for _ in range(data.draw(st.integers(0, 60))):
        name = data.draw(st.sampled_from([None, *names]))
        if name is None:
            if not outbox.full:
                chunk = data.draw(st.binary(max_size=300))
                outbox.push(outbox.buffer.end, chunk)
                pushed += chunk
        elif name not in scls:
            outbox.adopted(name, START)
            scls[name] = START
        elif scls[name] >= outbox.buffer.start:
            batch = outbox.batch(scls[name])
            (body,) = FrameReader("Append").feed(batch.frame)
            request = storage_pb2.AppendRequest.FromString(body)
            assert (request.start_lsn, request.vdl) == (scls[name], batch.vdl)
            assert batch.end == scls[name] + len(request.data)
            logs[name] += request.data
            scls[name] = batch.end
            outbox.acked(name, batch.end)
            assert batch.end <= max(outbox.group_commit.end, batch.start)
        held = sorted((*scls.values(), *[START] * 6), reverse=True)
        assert outbox.vdl == held[3]
        assert outbox.buffer.start <= outbox.vdl
        assert outbox.buffer.end - outbox.buffer.start <= 1000 + SLACK_BYTES
        assert all(pushed.startswith(log) for log in logs.values())
    assert vdls == sorted(set(vdls))


def test_nodes_at_the_same_lsn_share_one_batch_object() -> None:
    outbox = small_outbox()
    outbox.push(START, b"abc")
    first = outbox.batch(START)
    assert outbox.batch(START) is first


def test_wal_is_sent_in_groups() -> None:
    outbox = small_outbox()
    names = [NodeName(f"sn-{n}") for n in range(1, 5)]
    for name in names:
        outbox.adopted(name, START)

    def push() -> None:
        outbox.push(outbox.buffer.end, bytes(6))

    def all_acknowledge() -> None:
        wave_end = outbox.group_commit.end
        for name in names:
            outbox.acked(name, wave_end)

    def all_left() -> bool:
        return outbox.group_commit.end == outbox.buffer.end

    push()
    assert all_left(), "a first commit leaves at once"
    push()
    push()
    assert not all_left(), "nothing passes a group in flight"
    all_acknowledge()
    assert all_left()
    all_acknowledge()
    push()
    assert all_left(), "the engine has already waited for other commits"


def test_wal_that_is_durable_before_it_is_sent_holds_up_no_group():
    """A resumed copy finds its WAL on the nodes already."""
    groups = GroupCommit(START, lambda: None, StoppedClock())
    groups.arrived(START + 10)
    groups.arrived(START + 20)
    groups.durable(START + 20)
    groups.arrived(START + 30)
    assert groups.end == START + 30


def test_a_fenced_outbox_refuses_wal_and_its_vdl_does_not_advance() -> None:
    vdls: list[Lsn] = []
    outbox = small_outbox(vdls.append)
    outbox.push(START, b"abc")
    outbox.fenced = StaleEpoch("superseded", promised_epoch=3)
    for n in range(1, 7):
        outbox.adopted(NodeName(f"sn-{n}"), outbox.buffer.end)
    assert (outbox.vdl, vdls) == (START, [])
    with pytest.raises(StaleEpoch):
        outbox.push(outbox.buffer.end, b"def")


def test_write_ios_are_groups_in_units_of_4_kib() -> None:
    groups = GroupCommit(START, lambda: None, StoppedClock())
    end = START
    for size_bytes, write_ios in ((1, 1), (4096, 2), (4097, 4)):
        end = Lsn(end + size_bytes)
        groups.arrived(end)
        groups.durable(end)
        assert groups.counts.write_ios == write_ios
    for _ in range(11):  # the first is sent at once, and the others together after it
        end = Lsn(end + 100)
        groups.arrived(end)
    groups.durable(groups.end)
    assert (groups.counts.write_ios, groups.counts.sent_bytes) == (6, end - START)
