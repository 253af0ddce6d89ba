"""Goal: the commit thread and the append thread do what the simulated Python does.

Method: what a writer or a node was given in a simulated run is given again, over real sockets, once
to Python alone and once with its C thread.
"""

import asyncio
import pickle
from collections import deque
from contextlib import suppress
from functools import cache, partial
from tempfile import NamedTemporaryFile

import pytest

from boreal.errors import BorealError
from boreal.rpc.generated import storage_pb2
from tests.integration.storage_node.test_append_fast_path import VOLUME, Copy
from tests.simulation.test_simulation import run
from tests.support.compute_node.shipping import START
from tests.support.waiting import TIMEOUT_S
from tests.unit.compute_node.test_commit_thread import committing
from tests.unit.storage_node.test_append_thread import writer_of

_NO_TIMERS = dict.fromkeys(("ack_timeout_s", "contact_interval_s", "vdl_delay_s"), 10**6)


@cache
def recording(script):
    with NamedTemporaryFile() as file:
        run("tests.simulation", "record", script, file.name)
        return pickle.load(file)


def calls_of(script, machine):
    return [(name, given) for own, name, given in recording(script) if own == machine]


async def replay_node(copy, calls):
    """Return the node's answers to the appends."""
    answers = []
    async with writer_of(copy) as writer:
        for name, given in calls:
            if name == "append":
                request = storage_pb2.AppendRequest.FromString(given)
                request.volume.volume_id = VOLUME
                answers.append(await writer.ask(request))
            else:
                with suppress(BorealError):
                    getattr(copy.segment, name)(*given)
    return answers


@pytest.mark.parametrize(
    ("script", "node", "sign"),
    [
        ("fence-races-append", "sn-5", b""),  # it truncates
        ("append-between-fence-and-adopt", "sn-1", b"promised epoch 3"),
        ("writer-misses-a-replacement", "sn-2", b"membership epoch 0 is stale"),
    ],
)
async def test_the_append_thread_answers_and_stores_the_same(tmp_path, script, node, sign):
    threaded, python = (Copy(tmp_path / name, START) for name in ("threaded", "python"))
    python.segment.append_frame = lambda *_: None
    answers = await replay_node(python, calls_of(script, node))
    assert await replay_node(threaded, calls_of(script, node)) == answers
    assert threaded.content() == python.content()
    assert sign in b"".join(answers)
    assert threaded.segment.thread_appends > python.segment.thread_appends == 0


async def replay_writer(engine, interval_s, calls, expected=None):
    """Return what the nodes were sent, and the VDL that the server was told, after each call.

    A node holds back each answer until the recording has one of its. With the `expected` result of
    Python, the thread runs.
    """
    seen = []
    async with committing(engine, attached=False, interval_s=interval_s, **_NO_TIMERS) as (
        f,
        server,
    ):
        shipper, held = f.shipper, {node.name: deque() for node in f.nodes}
        await f.idle()
        for node in f.nodes:
            node.answer = lambda *answer, name=node.name: held[name].append(answer)
        if expected is None:
            shipper.thread.serve(None)

        def observed():
            sent = [[(at, size) for at, size, _ in node.appends] for node in f.nodes]
            return sent, server.vdl, shipper.end, dict(shipper._tracker.scls)

        def is_settled():
            if expected is not None:
                return observed() == expected[len(seen)]
            links = shipper._links
            in_flight = all(links[x].appends_in_flight == len(held[x]) for x in held)
            return in_flight and (server.vdl, server.end) == (shipper.vdl, shipper.end)

        for name, given in calls:
            shipper.thread._attach()
            if name == "wal":
                server.write(given)
            elif held[given]:
                transport, answer = held[given].popleft()
                transport.write(answer)
            await spin_until(is_settled)
            seen.append(observed())
        assert bool(shipper.groups.by_thread) == (expected is not None)
        assert all(node.log == f.sent[: len(node.log)] for node in f.nodes)
    return seen


async def spin_until(condition):
    async with asyncio.timeout(TIMEOUT_S):
        while not condition():
            await asyncio.sleep(0)


@pytest.mark.parametrize(("engine", "interval_s"), [("postgres", 0), ("mysql", 1e-9)])
async def test_the_commit_thread_sends_and_releases_the_same(engine, interval_s):
    replay = partial(replay_writer, engine, interval_s, calls_of("slow-node-in-a-load", "db-1"))
    expected = await replay()
    assert await replay(expected) == expected
    assert len({vdl for _, vdl, *_ in expected}) > 50
