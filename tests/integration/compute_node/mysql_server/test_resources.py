"""Goal: the CPU limit slows clients, counts what it denies, and changes at once.

Method: `MysqlResources` drives a real server, as the scaling loop does.
"""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

import psutil
import pymysql
import pytest

from compute_node.engines.mysql import plugin
from compute_node.engines.mysql.server.resources import MysqlResources
from compute_node.engines.mysql.server.user_settings import UserSettings
from compute_node.scaling.resources import Limits
from tests.support.prepared_mysql import run
from tests.support.waiting import until


@pytest.fixture
async def resources(server):
    settings, budget = UserSettings(server.config), plugin.budget_file(server.config)
    with server.own_session() as session:
        resources = MysqlResources(
            server,
            session,
            settings,
            budget,
            started_serverless=False,
            trim_wal_buffer=lambda: None,
        )
        yield resources
        await resources.apply(Limits())


async def test_the_cpu_limit_slows_clients(server, master, resources):
    process = psutil.Process(server.pid)
    await resources.apply(Limits(cpus=0.05))
    assert run(master, "select @@aurora_millicores") == [(50,)]
    began, used_s = time.monotonic(), sum(process.cpu_times()[:2])
    while time.monotonic() < began + 1:
        run(master, "do benchmark(20000, md5('x'))")
    # A busy machine only lowers the share.
    assert (sum(process.cpu_times()[:2]) - used_s) / (time.monotonic() - began) < 0.2


async def test_a_new_limit_wakes_sleepers_and_cancels_the_debt(master, resources):
    before_s = resources.throttled_s
    await resources.apply(Limits(cpus=0.001))
    run(master, "do benchmark(200000, md5('x'))")  # the most debt: 5 s
    with ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(run, master, "do 0")
        until(lambda: resources.throttled_s > before_s, "the statement to sleep")
        await resources.apply(Limits(cpus=64))
        asleep_s = resources.throttled_s
        waiting.result()
    run(master, "do 0")
    assert resources.throttled_s - asleep_s < 4


def test_only_the_agent_releases_memory(server, master):
    with server.admin() as admin:
        assert run(admin, "select aurora_release_memory()") == [("",)]
    with pytest.raises(pymysql.OperationalError, match="reserved for Boreal"):
        run(master, "do aurora_release_memory()")
