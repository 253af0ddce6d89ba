"""The agent deletes exactly the local WAL that neither PostgreSQL, shipping nor a slot needs.

Method: `LocalWal` on a stock PostgreSQL that would keep all of its WAL.
"""

from __future__ import annotations

from boreal.types import WAL_SEGMENT_BYTES, Lsn
from compute_node.engines.postgres.local_wal import LocalWal
from tests.integration.compute_node.test_client_sessions import Server, connect
from tests.support.stock_postgres import stock_postgres


async def test_only_segments_that_nothing_needs_are_deleted() -> None:
    with stock_postgres({"wal_init_zero": "off"}) as stock:
        ((user,),) = stock.run("select current_user")
        async with await connect(stock, user) as session:

            async def next_segment() -> int:
                await session.execute("select pg_logical_emit_message(true, '', '')")
                await session.execute("select pg_switch_wal()")
                cursor = await session.execute(
                    "select pg_logical_emit_message(true, '', '') - '0/0'"
                )
                return int((await cursor.fetchall())[0][0]) // WAL_SEGMENT_BYTES

            async def oldest_after_trim(durable_segment: int) -> int:
                nonlocal durable
                durable = Lsn(durable_segment * WAL_SEGMENT_BYTES + 100)
                await wal.trim()
                return min(int(path.name[16:], 16) for path in stock.wal_directory.glob("0*"))

            durable = Lsn(0)
            server = Server(stock, session)
            wal = LocalWal(server, stock.data, durable=lambda: durable, replayed=lambda: None)  # type: ignore[arg-type]
            first = await next_segment()
            await session.execute("checkpoint")
            await session.execute("begin; create table t (); prepare transaction 'p'")
            second, third = await next_segment(), await next_segment()
            assert await oldest_after_trim(third) == first, "the redo LSN"
            await session.execute("checkpoint")
            await session.execute("select pg_create_physical_replication_slot('s', true)")
            assert await oldest_after_trim(second) == second, "the durable LSN"
            fourth = await next_segment()
            await session.execute("checkpoint")
            assert await oldest_after_trim(fourth) == third, "the slot"
            await session.execute("select pg_drop_replication_slot('s')")
            assert await oldest_after_trim(fourth) == fourth
            await session.execute("commit prepared 'p'")
