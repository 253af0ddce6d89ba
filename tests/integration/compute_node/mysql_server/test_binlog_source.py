"""Goal: a stock replica takes a stock server's binlogs from the agent's source, whatever they hold.

Method: the files of one server go through `BinlogDump` to another. The first connection is cut
within a transaction, as at a change of role. The two servers must end with equal tables and GTIDs.
"""

from __future__ import annotations

import asyncio
import io
from contextlib import closing

import pytest

from compute_node.engines.mysql.replication.binlog_dump import BinlogDump
from compute_node.engines.mysql.replication.source_protocol import (
    MAX_PACKET_BYTES,
    ReplicaConnection,
)
from tests.support.mysql_server import stock_mysql
from tests.support.waiting import TIMEOUT_S

pytestmark = pytest.mark.long

GTIDS = {"gtid_mode": "ON", "enforce_gtid_consistency": "ON", "performance_schema": "OFF"}
TAGGED = "11111111-1111-1111-1111-111111111111:imported:1-9"
ROW_EVENT_OVERHEAD = 44
WORKLOAD = (
    "create database d",
    "create table d.t (id serial, body longblob)",
    "insert into d.t (body) values ('short')",
    "create table d.copy select * from d.t",
    "set binlog_rows_query_log_events = on, original_commit_timestamp = 1",
    "insert into d.t (body) values (repeat('x', 300))",
    "set binlog_rows_query_log_events = off, original_commit_timestamp = default",
    *("xa start 'two'", "insert into d.t (body) values (2)", "xa end 'two'", "xa prepare 'two'"),
    "flush binary logs",
    *("xa start 'one'", "delete from d.copy", "xa end 'one'", "xa commit 'one' one phase"),
    "xa commit 'two'",
    "flush privileges",
    "set binlog_transaction_compression = on",
    "insert into d.t (body) values (repeat(random_bytes(1000), 100))",
    "set binlog_transaction_compression = off",
    *(
        f"insert into d.t (body) values (repeat('x', {MAX_PACKET_BYTES - ROW_EVENT_OVERHEAD + n}))"
        for n in (-6, -5, 9)
    ),
    "alter table d.t add n int",
)
STATE = ("checksum table d.t, d.copy", "select gtid_subtract(@@gtid_executed, '" + TAGGED + "')")


async def test_a_replica_applies_every_kind_of_transaction():
    with stock_mysql(GTIDS) as source, stock_mysql({**GTIDS, "server_id": "2"}) as replica:
        source.run(*WORKLOAD)
        lengths = {
            end - at for _, at, _, _, end, _ in source.run("show binlog events in 'binlog.000002'")
        }
        assert MAX_PACKET_BYTES - 1 in lengths, sorted(lengths)  # it needs an empty last packet
        dumps = []

        async def serve(reader, writer):
            connection = ReplicaConnection(reader, writer)
            with closing(writer):
                await connection.authenticate("secret")
                dumps.append(dump := BinlogDump(await connection.dump_request(), io.BytesIO()))
                for number, path in enumerate(sorted(source.data.glob("binlog.0*"))):
                    dump.begin(number, path.name)
                    for piece in dump.write(0, path.read_bytes()):
                        await connection.send_events(piece)
                        if len(dumps) == 1 and piece.endswith(b"x" * 100):
                            return
                await connection.closed()

        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            ((executed,),) = source.run("select @@gtid_executed")
            waited = await asyncio.to_thread(
                replica.run,
                f"set global gtid_purged = '+{TAGGED}'",
                "change replication source to source_host = '127.0.0.1', source_auto_position = 1,"
                f" source_port = {server.sockets[0].getsockname()[1]}, source_connect_retry = 1,"
                " require_row_format = 1, gtid_only = 1",
                "start replica user = 'reader' password = 'secret'",
                f"set @late = wait_for_executed_gtid_set('{executed}', {TIMEOUT_S / 8})",
                "stop replica",
                "select @late",
            )
        assert waited == [(0,)], replica.log.read_text()
        assert [str(each.gtids) for each in dumps[1:]] == [executed]
        assert list(map(replica.run, STATE)) == list(map(source.run, STATE))
