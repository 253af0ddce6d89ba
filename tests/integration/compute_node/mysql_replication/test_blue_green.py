"""Goal: MySQL's green takes over only with all of blue's rows and counters.

Method: two agents' deployments between two real servers. tests/e2e/versions has a whole switchover.
"""

from __future__ import annotations

import asyncio
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from boreal.errors import Failed
from compute_node.config import ADMIN
from compute_node.engines.blue_green import NAME
from compute_node.engines.mysql.replication.blue_green import MysqlDeployment
from compute_node.engines.mysql.replication.import_channel import ImportChannel
from compute_node.engines.mysql.server.configuration import sql_socket
from compute_node.engines.mysql.server.session import Session
from tests.e2e.verifying import repeating
from tests.integration.compute_node.mysql_replication.servers import (
    TEMPORARY_DDL,
    as_admin,
    new_channel,
)
from tests.support.compute_node.blue_green_kit import Switchovers, ask, orders
from tests.support.waiting import until_async


def deployment(config, session, channel):
    mysqld = SimpleNamespace(
        started_with=(("binlog_format", "ROW"),),
        session=session,
        own_session=lambda: closing(Session(sql_socket(config))),
    )
    return MysqlDeployment(orders(), config, lambda: mysqld, channel)


@pytest.fixture
async def switchover(server, source, tmp_path_factory):
    greens = replace(server.config, tls_dir=None)
    blues = replace(greens, data_dir=tmp_path_factory.mktemp("blue"))
    blues.run_dir.mkdir()
    sql_socket(blues).symlink_to(source.socket)
    admin, unlogged = f"{ADMIN}@localhost", "set sql_log_bin = 0"
    source.run(unlogged, f"create user {admin}", f"grant all on *.* to {admin} with grant option")
    with closing(Session(sql_socket(blues))) as one, closing(Session(sql_socket(greens))) as other:
        blue = deployment(blues, one, ImportChannel(blues))
        green = deployment(greens, other, await asyncio.to_thread(new_channel, server))
        as_admin(server, f"create user {NAME}")  # as a clone has it
        endpoint, password = f"127.0.0.1:{source.port}", (await ask(blue, "PUBLISH")).password
        await ask(green, "SUBSCRIBE", endpoint=endpoint, password=password)
        yield Switchovers(blue, green, endpoint)
        await green.remove()
        await blue.remove()
    source.run(f"drop user {admin}")


def write_on_green(server, statement):
    as_admin(server, "set global super_read_only = 0", statement, "set global super_read_only = 1")


async def test_counters_continue_and_exact_tables_are_not_read_again(switchover, server, source):
    source.run("create table d.`a%s'` (id serial, n int unique, v int as (n + 1))")
    assert await switchover.compare() == ["d.a%s': virtual columns v"]
    source.run(*["insert ignore into d.`a%s'` (n) values (1)"] * 3)
    assert await switchover.take_over() == set()
    assert as_admin(server, "select @@super_read_only") == [(1,)]
    assert "AUTO_INCREMENT=4" in as_admin(server, "show create table d.`a%s'`")[0][1]


async def test_a_row_changed_on_green_is_found_while_blue_writes(switchover, server, source):
    source.run("create table d.hot (id int primary key, n int)")
    source.run("insert into d.hot values (1, 0), (2, 0)")
    with repeating(source, "update d.hot set n = n + 1 where id = 1", "do sleep(0.01)"):
        await switchover.compare()
        write_on_green(server, "update d.hot set n = 1 where id = 2")
    with pytest.raises(Failed, match="green was written to"):
        await switchover.take_over()
    with pytest.raises(Failed, match=r"differ from blue's in d.hot\."):
        await switchover.compare()


async def test_a_cascade_that_only_green_has(switchover, server, source):
    source.run("insert into d.t values (1)", "create table d.child (n int primary key)")
    source.run("insert into d.child values (1)")
    await switchover.compare()
    cascade = "foreign key (n) references d.t (n) on delete cascade"
    write_on_green(server, f"alter table d.child add {cascade}")
    await switchover.compare()
    source.run("delete from d.t")
    with pytest.raises(Failed, match=r"differ from blue's in d.child\."):
        await switchover.take_over()


async def test_a_database_that_the_replication_filter_matches(switchover, server, source):
    for statement in ("create database `sys.d`", "create table `sys.d`.t (n int key)"):
        source.run("set sql_log_bin = 0", statement)
        write_on_green(server, statement)
    await switchover.compare()
    source.run("insert `sys.d`.t values (1)")
    with pytest.raises(Failed, match=r"differ from blue's in .*sys\.d"):
        await switchover.take_over()


async def test_what_green_computes_after_the_comparison(switchover, source):
    source.run("create table d.g (n int primary key, part decimal(20, 15) as (1 / n) stored)")
    await switchover.compare()
    source.run("insert into d.g (n) values (2)", *TEMPORARY_DDL)
    assert await switchover.take_over() == {"g"}

    precise = ("set div_precision_increment = 12", "flush local tables")
    source.run(*precise, "insert into d.g (n) values (3)")
    with pytest.raises(Failed, match=r"differ from blue's in d.g\."):
        await switchover.take_over()

    source.run("delete from d.g", "alter table d.t add m int")
    with pytest.raises(Failed, match="blue has run DDL"):
        await switchover.take_over()

    await switchover.compare()
    source.run("alter table d.t alter m set default 1")
    with pytest.raises(Failed, match="blue has run DDL"):
        await switchover.take_over()


async def test_green_runs_ddl_under_blues_settings(switchover, server, source):
    """The comment is what blue's plugin logs; test_replay.py has that side."""
    logged = "/* boreal: div_precision_increment=12 old_alter_table=0 innodb_ft_enable_stopword=0"
    source.run(
        "create table d.x (n int key, body text)",
        "insert d.x values (3, 'about this')",
        "set div_precision_increment = 12",
        f"{logged} */ alter table d.x add fulltext (body), add part char(20) as (1 / n) stored",
    )
    await switchover.compare()
    found = as_admin(server, "select part from d.x where match (body) against ('about')")
    assert found == source.run("select part from d.x")
    ((binlog, *_),) = as_admin(server, "show binary log status")
    assert f"'{logged}" in str(as_admin(server, f"show binlog events in '{binlog}'")[-1])


@pytest.mark.parametrize(
    ("statement", "reason"),
    [
        ("alter table d.t add id serial", "`d`.`t` numbers"),
        ("create view d.v as select week(n) from d.t", "`d`.`v` calls WEEK"),
        ("create table d.e (v enum('a', '👍')) select 'a' as v", "`d`.`e` may have lost"),
    ],
)
async def test_green_stops_where_a_reader_would(switchover, server, source, statement, reason):
    source.run("insert d.t values (1)", statement, "insert d.t (n) values (2)")
    state = "select service_state from performance_schema.replication_applier_status"

    async def stop():
        await until_async(lambda: as_admin(server, state) == [("OFF",)], "the applier to stop")
        assert as_admin(server, "table d.t") == [(1,)]

    await stop()
    assert reason in await switchover.give_up()

    next_writers = await asyncio.to_thread(new_channel, server)
    await next_writers.recover(server)
    await stop()
    assert reason in next_writers.hazard
