"""Goal: a serverless MySQL grows with load and returns its memory, and sessions notice nothing.

Method: one cluster with a short quiet period. Temporary tables fill the buffer pool, because they
need no WAL; an ordinary table has changed pages in it meanwhile.
"""

from __future__ import annotations

import psutil
import pytest

from tests.e2e.mysql.cluster import rows
from tests.support.waiting import until

_DIGITS = "(select 0 n union select 1 union select 2 union select 3 union select 4)"
_ROWS = f"select repeat('x', 7000) from {_DIGITS} a, {_DIGITS} b, {_DIGITS} c, {_DIGITS} d"
"""625 rows, which fill 5 MiB of pages."""
_COLUMNS = "(id int primary key auto_increment, n int default 0, filler varchar(7000))"


@pytest.fixture(scope="module")
def shop(mysql):
    mysql.run(f"create table kept {_COLUMNS}", f"insert into kept (filler) {_ROWS}")
    return mysql


def pool_mib(session):
    """None while it is being resized."""
    status = dict(rows(session, "show global status like 'Innodb_buffer_pool%'"))
    is_resizing = status["Innodb_buffer_pool_resize_status_code"] != "0"
    return None if is_resizing else round(int(status["Innodb_buffer_pool_pages_total"]) / 64)


def private_mib(server):
    memory = server.memory_info()
    return (memory.rss - memory.shared) / 2**20


def fill_pool(session):
    """Add 240 MiB to the pool, and use all of it until the pool has grown to hold that."""
    rows(session, f"create temporary table bulk {_COLUMNS}")
    for _ in range(48):
        rows(session, f"insert into bulk (filler) {_ROWS}")

    def holds_it():
        assert rows(session, "select count(*) from bulk where n = 0") == [(48 * 625,)]
        used = rows(session, "show global status like 'Innodb_buffer_pool_bytes_data'")
        return int(used[0][1]) > 240 * 2**20

    until(holds_it, "the pool to grow")


def await_minimum(cluster, name):
    until(lambda: cluster.instance_status(name).capacity_acu == 0.5, f"{name} to be at its minimum")


@pytest.mark.long
def test_memory_is_returned_after_load(shop):
    name = shop.writer_name()
    server = psutil.Process(shop.instance_status(name).postgres_pid)
    with shop.connect() as session:
        await_minimum(shop, name)
        idle_mib = private_mib(server)
        fill_pool(session)
        loaded_mib = private_mib(server)
        assert loaded_mib - idle_mib > 150
        assert rows(session, "select @@aurora_millicores > 125") == [(1,)]
        rows(session, "update kept set n = id")
        enough_mib = loaded_mib - 0.7 * (loaded_mib - idle_mib)
        until(lambda: private_mib(server) < enough_mib, "70% of the gain to be returned")
        await_minimum(shop, name)
        limits = "select @@aurora_millicores, @@max_connections"
        until(lambda: rows(session, limits) == [(125, 1000)], "the limits of the minimum")
        assert rows(session, "select count(*) from bulk") == [(48 * 625,)]
    assert shop.query("select count(*) from kept where n = id") == [(625,)]
    shop.boreal("verify")


@pytest.mark.long
def test_no_shrink_begins_while_row_locks_pin_pages(shop):
    with shop.connect() as locker, shop.connect() as session:
        rows(locker, "begin")
        rows(locker, "update kept set n = n + 1")
        fill_pool(session)
        # The CPU limit falls after the quiet period, in which the pool would have shrunk.
        until(lambda: rows(session, "select @@aurora_millicores")[0][0] <= 375, "a lower capacity")
        assert until(lambda: pool_mib(session), "the pool's size") > 240
        rows(locker, "commit")
        until(lambda: pool_mib(session) == 32, "the pool to shrink")


@pytest.mark.long
def test_a_reader_scales_by_itself_and_is_promoted(shop):
    shop.boreal("add-reader", "--tier=15")
    (reader,) = shop.reader_names()
    with shop.connect(shop.dsn_of(reader)) as session:
        fill_pool(session)
        shop.run("update kept set n = -1")
        until(lambda: pool_mib(session) == 32, "the reader's pool to shrink")
        await_minimum(shop, reader)
        shop.await_replay(reader)
        assert rows(session, "select sum(n) from kept") == [(-625,)]
    shop.boreal("failover")
    assert shop.query("select sum(n), @@innodb_buffer_pool_chunk_size from kept") == [(-625, 2**25)]
    await_minimum(shop, reader)


def test_a_provisioned_instance_gets_its_whole_pool_without_a_restart(shop):
    with shop.connect() as session:
        shop.boreal("settings", "innodb_buffer_pool_size=256M")
        try:
            shop.boreal("capacity", "none")
            # A pool that still follows the last test's load can have that size too.
            until(lambda: not shop.instance_status(shop.writer_name()).capacity_acu, "a fixed size")
            until(lambda: pool_mib(session) == 256, "the pool of the setting")
            until(lambda: rows(session, "select @@aurora_millicores") == [(2000,)], "its CPU limit")
            until(lambda: "restart" not in shop.boreal("settings"), "no restart to be pending")
        finally:
            shop.boreal("capacity", "0.5:8")
