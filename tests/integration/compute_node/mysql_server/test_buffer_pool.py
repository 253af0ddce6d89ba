"""Goal: no shrink of the buffer pool begins while row locks pin its pages.

Method: `BufferPool` drives a real server, on which a transaction locks many rows.
"""

import pytest

from boreal.concurrency.waiting import wait_until
from boreal.errors import NotNow
from compute_node.engines.mysql.server.buffer_pool import BufferPool
from tests.support.prepared_mysql import run
from tests.support.waiting import TIMEOUT_S

SIZE = "select @@innodb_buffer_pool_size"
LOCKED = "select 1 from information_schema.innodb_trx where trx_mysql_thread_id = connection_id()"


async def test_no_shrink_begins_while_row_locks_pin_pages(server, master):
    ((size_bytes,),) = run(master, SIZE)
    run(
        master,
        "create table kept (id int primary key, filler varchar(7000))",
        "insert into kept with recursive s (n) as"
        " (select 1 union all select n + 1 from s where n < 1000)"
        " select n, repeat('x', 7000) from s",
        "begin",
        "select sum(length(filler)) from kept for update",
    )
    # InnoDB refreshes the table only after 0.1 s without a read.
    wait_until(lambda: run(master, LOCKED), timeout_s=TIMEOUT_S, otherwise=TimeoutError, poll_s=0.2)
    with server.own_session() as session, pytest.raises(NotNow, match="pins pages"):
        await BufferPool(server, session).fix_size(size_bytes // 2)
    assert run(master, "rollback", SIZE) == [(size_bytes,)]
