"""Goal: a requested delay withholds WAL and binlog only for its time, and loses none of either.

Method: a manual clock for PostgreSQL's WAL; real sockets for MySQL's relay.
"""

import asyncio
from contextlib import closing
from types import SimpleNamespace

from boreal.names import HOST
from compute_node.engines.mysql.replication.delaying_relay import DelayingRelay
from compute_node.engines.mysql.replication.follower import Source
from compute_node.engines.postgres.walsender.delayed_wal import DelayedWal
from compute_node.replay_delay import ReplayDelay
from tests.support.waiting import until_async


def test_wal_is_withheld_for_the_longest_request_and_released_with_the_last():
    now, source, delay = [0.0], SimpleNamespace(durable=100), ReplayDelay()
    wal = DelayedWal(source, lambda: now[0])
    wal.delay_s = lambda: delay.seconds

    def at(time_s, durable=None):
        now[0] = time_s
        if durable:
            source.durable = durable
            wal.advanced()
        return wal.durable

    assert at(0, 200) == 200
    with delay.requested(1):
        assert [at(1, 300), at(1.5, 400), at(1.9), at(2)] == [200, 200, 200, 300]
        with delay.requested(3):
            assert at(4, 500) == 300
        assert at(4) == 400
    assert at(4) == 500


async def test_the_relay_delays_the_binlog_in_order_until_the_source_ends():
    async def serve(reader, writer):
        with closing(writer):
            writer.write(await reader.readexactly(5))
            await until_async(lambda: relay.is_delaying)
            writer.write(b"binlog")
            sent_at.append(clock())

    delay, sent_at, clock = ReplayDelay(), [], asyncio.get_running_loop().time
    relay = DelayingRelay(delay)
    running = asyncio.create_task(relay.run())
    async with await asyncio.start_server(serve, HOST, 0) as server:
        source = Source(host=HOST, port=server.sockets[0].getsockname()[1], password="")
        assert relay.route(source) == source
        with delay.requested(0.2):
            for _ in range(2):  # the server connects again, as after a failover
                reader, writer = await asyncio.open_connection(HOST, relay.route(source).relay_port)
                with closing(writer):
                    writer.write(b"login")
                    assert await reader.read() == b"loginbinlog"
                assert clock() - sent_at[-1] > 0.19
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
