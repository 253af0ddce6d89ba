"""Goal: the writer purges a binlog unless an integration or the retention period needs it.

Method: the agent's purger and the warehouse's source on a real server. A kill and a start stand for
a failover, since the next writer has the same files and the same `server_uuid`.
"""

from __future__ import annotations

import math
from contextlib import aclosing
from dataclasses import replace
from types import SimpleNamespace

import pymysql
import pytest

from boreal.engines.mysql.items import NO_SPACE
from boreal.engines.mysql.volume_state import VolumeFile
from boreal.system.wall_clock import SettledClock
from compute_node.engines.mysql.replication.binlog_purge import BinlogPurger
from compute_node.engines.mysql.replication.integrations import grant
from compute_node.engines.mysql.server.accounts import REPLICATION
from tests.integration.compute_node.mysql_replication.servers import (
    as_admin,
    restart_as_clone,
    with_global,
)
from tests.support.prepared_mysql import run
from warehouse.errors import PositionLost
from warehouse.interfaces import Access
from warehouse.sources.mysql.positions import offset_of
from warehouse.sources.mysql.source import MysqlSource

RETAIN = "call mysql.rds_set_configuration('binlog retention hours', {})"


async def oldest_after_purge(server):
    """Run a pass of a purger that has no readers, and has known each binlog for long."""
    listed = as_admin(server, "show binary logs")
    files = {n: VolumeFile(n, name, size, NO_SPACE) for n, (name, size, _) in enumerate(listed)}
    purger = BinlogPurger(
        SimpleNamespace(config=server.config, view=SimpleNamespace(instances=())),
        lambda: SimpleNamespace(files=files, end=1),
        SimpleNamespace(followers=()),
    )
    purger._clock = SettledClock(settle_s=0)
    purger._needs.unneeded([name for name, *_ in listed], 1, None, now=-math.inf)
    with server.own_session() as session:
        await purger._purge(session)
    return as_admin(server, "show binary logs")[0][0]


def stream_of(server, volume):
    async def connect():
        return Access(
            host=server.config.host,
            port=server.config.postgres_port,
            user=REPLICATION,
            password="secret",
            authority=None,
            volume=volume,
        )

    return MysqlSource(connect, "stream", lambda *_: True)


@pytest.fixture
async def stream(server, monkeypatch):
    metadata = ("binlog_row_metadata", "FULL")
    settings = (*server.config.settings, metadata)  # for the restarts
    monkeypatch.setattr(server, "config", replace(server.config, settings=settings))
    as_admin(server, f"alter user {REPLICATION} identified by 'secret' account unlock")
    with server.own_session() as server.session:
        await grant(server)
    made = stream_of(server, "vol-1")
    with with_global(server, *metadata):
        yield made
    await made.drop()


async def test_a_hold_follows_what_is_confirmed_and_outlasts_a_failover(server, stream):
    start, tables = await stream.create()
    as_admin(server, *["flush binary logs"] * 2, "insert into d.t values (1)")
    assert await oldest_after_purge(server) == "mysql-bin-changelog.000001"

    stream.confirm(offset_of("mysql-bin-changelog.000002", 4))
    async with aclosing(stream.events(start, tables)) as events:
        await anext(events)
    server.start()
    assert await oldest_after_purge(server) == "mysql-bin-changelog.000002"
    with pytest.raises(PositionLost, match="purged"):
        await anext(stream.events(start, tables))

    await stream.drop()
    assert await oldest_after_purge(server) == "mysql-bin-changelog.000004"


async def test_neither_a_hold_nor_a_position_counts_in_a_clone(server, stream):
    start, tables = await stream.create()
    restart_as_clone(server)
    assert await oldest_after_purge(server) == "mysql-bin-changelog.000002"
    with pytest.raises(PositionLost, match="another volume"):
        await anext(stream_of(server, "vol-2").events(start, tables))


async def test_a_closed_binlog_is_kept_for_the_retention_period(server):
    for age_hours in (3, 1):
        backdate = f"set timestamp = unix_timestamp() - {age_hours * 3600}"
        as_admin(server, backdate, "flush binary logs")
    with server.connect() as master:
        with pytest.raises(pymysql.Error, match="1 to 2160"):
            run(master, RETAIN.format(0))
        assert run(master, RETAIN.format(2), "call mysql.rds_show_configuration")[0][1] == 2
        assert await oldest_after_purge(server) == "mysql-bin-changelog.000002"
        run(master, RETAIN.format("null"))
        assert await oldest_after_purge(server) == "mysql-bin-changelog.000003"
