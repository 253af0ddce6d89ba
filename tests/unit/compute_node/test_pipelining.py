"""Goal: across a slow network several groups are in flight, and their answers count in order.

Method: a shipper with six fake storage nodes that hold back or delay their answers, with and
without the commit thread.
"""

import asyncio
from collections import deque
from time import monotonic

import pytest

from compute_node.shipping.commit_thread_state import MAX_IN_FLIGHT, MAX_UNACKNOWLEDGED_BYTES
from compute_node.shipping.group_commit import group_interval_s
from tests.support.compute_node.shipping import MIB, shipping_to_six
from tests.support.waiting import TIMEOUT_S, until_async
from tests.unit.compute_node.test_commit_thread import committing

QUIET = dict.fromkeys(("ack_timeout_s", "contact_interval_s", "vdl_delay_s"), 10**6)


@pytest.mark.parametrize(
    ("latency_ms", "round_trip_ms", "interval_ms"),
    [
        (1, 0.7, 0),  # one machine
        (8, 2, 0),  # slow disks, or busy nodes
        (3, 2, 1),
        (21, 20, 1),
        (320, 320, 10),  # so many groups would not fit
        (1, 5, 1 / 32),  # the network has just become faster
    ],
)
def test_the_interval_is_the_nodes_work(latency_ms, round_trip_ms, interval_ms):
    interval_s = group_interval_s(latency_ms / 1000, round_trip_ms / 1000)
    assert interval_s == pytest.approx(interval_ms / 1000)


def hold_answers(nodes):
    held = {node: deque() for node in nodes}
    for node in nodes:
        node.answer = lambda *answer, node=node: held[node].append(answer)
    return held


def release(held, nodes, count):
    """Send answers in one write each, as a node does that has synced them together."""
    for node in nodes:
        transports, answers = zip(*(held[node].popleft() for _ in range(count)), strict=True)
        transports[0].write(b"".join(answers))


@pytest.fixture(params=["python", "thread", "thread with TLS"])
async def far(request):
    """Four nodes that answer only on request, and a server whose groups may overlap."""
    tls = request.param.endswith("TLS")
    async with committing("mysql", tls=tls, down=2, interval_s=0.002, **QUIET) as (f, server):
        if request.param == "python":
            f.shipper.thread.serve(None)
        yield f, server, hold_answers(f.nodes[:4])


async def send_groups(server, held, count):
    ends = []
    for _ in range(count):
        before = min(map(len, held.values()))
        server.write(b"x" * 100)
        ends.append(server.end)
        await until_async(lambda before=before: min(map(len, held.values())) > before)
    return ends


async def test_each_group_is_durable_with_its_own_fourth_answer(far):
    f, server, held = far
    *three, fourth = held
    ends = await send_groups(server, held, 1)
    first_sent_by = monotonic()
    ends += await send_groups(server, held, 4)
    release(held, three, 5)
    release(held, [fourth], 1)
    await until_async(lambda: server.vdl >= ends[0])
    assert server.vdl == ends[0]
    assert min(f.shipper.contacts) < first_sent_by
    release(held, [fourth], 2)
    await until_async(lambda: server.vdl >= ends[2])
    assert server.vdl == ends[2]
    f.shipper.thread.detach()
    release(held, [fourth], 2)
    await server.durable_to_the_end()


async def test_the_groups_in_flight_are_limited(far):
    f, server, held = far
    ends = await send_groups(server, held, MAX_IN_FLIGHT)
    server.write(b"y" * 100)
    await until_async(lambda: f.shipper.end == server.end)
    f.shipper.thread.detach()
    assert f.shipper._outbox.group_commit.end == ends[-1]
    f.shipper.thread._attach()
    release(held, held, MAX_IN_FLIGHT)
    await until_async(lambda: all(held.values()))
    release(held, held, 1)
    await server.durable_to_the_end()


async def test_the_bytes_in_flight_are_limited(far):
    f, server, _ = far
    before = server.end
    server.write(bytes(3 * MAX_UNACKNOWLEDGED_BYTES))
    await until_async(lambda: f.shipper.end == server.end)
    await until_async(lambda: f.nodes[0].state.scl >= before + MAX_UNACKNOWLEDGED_BYTES)
    f.shipper.thread.detach()
    assert f.shipper._links["sn-1"]._sent_end <= before + MAX_UNACKNOWLEDGED_BYTES + MIB


async def test_a_disk_that_fills_under_several_groups_loses_none(far):
    f, server, held = far
    full = f.nodes[0]
    await send_groups(server, held, 1)
    full.has_space = False
    await send_groups(server, held, 3)
    for node in held:
        del node.answer
    release(held, held, 4)
    await until_async(lambda: f.shipper.links[0].disk_full)
    assert server.vdl == full.state.scl < server.end
    full.has_space = True
    link = f.shipper._links["sn-1"]
    await f.idle()
    link._sent_at -= QUIET["contact_interval_s"]
    link._keep_contact()  # as its timer would
    await server.durable_to_the_end()
    assert full.log == f.sent


async def test_groups_begin_to_overlap_when_the_network_becomes_slow_under_load():
    loop, intervals = asyncio.get_running_loop(), [0]
    async with shipping_to_six(interval_s=None, contact_interval_s=0.05) as f:
        f.shipper.on_group_interval = intervals.append
        for node in f.nodes:
            node.answer = lambda transport, answer: loop.call_later(0.1, transport.write, answer)
        async with asyncio.timeout(TIMEOUT_S):
            while not intervals[-1]:
                f.push(b"x" * 100)
                await f.durable()
