"""An agent streams samples through restarts and role changes, and is no client of its server.

Each test opens the stream itself, without the AWS API.
"""

from __future__ import annotations

import asyncio
import itertools
import signal
import threading
import time
from contextlib import ExitStack, contextmanager, suppress

import psutil
import pytest
from grpc import aio

from boreal.client.control import connect
from boreal.local.cluster import directory_of
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc, insights_pb2, insights_pb2_grpc
from compute_node.config import MASTER
from tests.e2e.local import LocalCluster
from tests.support.compute_node.samples import in_background, load
from tests.support.waiting import until

pytestmark = pytest.mark.monitoring

COMMIT = {"postgres": "IO:XactSync", "mysql": "wait/io/redo_log_flush"}
SLEEP = {"postgres": "select pg_sleep(0.1)", "mysql": "select sleep(0.1)"}


@contextmanager
def streamed(cluster, instance):
    """Yield the list that the instance's samples are appended to."""
    samples, done = [], threading.Event()

    async def read():
        async with connect(cluster.config) as control:
            channel = control.open_channel(cluster.config.instance(instance).agent_address)
            async with channel:
                stub = insights_pb2_grpc.InsightsStub(channel)
                async for sample in stub.StreamSamples(insights_pb2.StreamSamplesRequest()):
                    samples.append(sample)
                    if done.is_set():
                        return

    with in_background(done.set, lambda: asyncio.run(read())) as (reading,):
        until(lambda: bool(samples) or reading.done(), "a sample")
        yield samples
    reading.result()


def later(samples, count=1):
    """The next samples that are taken from now on."""
    now = time.time()
    until(lambda: sum(each.time_s > now for each in samples) >= count, "further samples")
    return [each for each in samples if each.time_s > now]


@contextmanager
def repeating(cluster, statement, dsn=None):
    """Two clients that run the statement over and over."""
    done = threading.Event()

    def repeat():
        with cluster.connect(dsn) as connection, connection.cursor() as cursor:
            while not done.is_set():
                cursor.execute(statement)

    cluster.query("select 1", dsn)
    with in_background(done.set, repeat, repeat) as clients:
        yield
    for each in clients:
        each.result()


def sees_clients(database, samples, instance):
    cluster = database.cluster
    with repeating(cluster, SLEEP[database.engine], cluster.dsn_of(instance)):
        until(lambda: load(later(samples)[0]).total() == 2, f"two active sessions at {instance}")


def activity(cluster):
    address = cluster.agent_address()

    async def ask():
        async with connect(cluster.config) as control, control.open_channel(address) as channel:
            stub = compute_pb2_grpc.ComputeStub(channel)
            return await stub.GetActivity(compute_pb2.GetActivityRequest())

    return asyncio.run(ask())


def test_two_streams_show_commits_that_wait_for_the_quorum(database):
    cluster, wait = database.cluster, COMMIT[database.engine]
    cluster.query("create table sampled (v int)")
    writer = cluster.writer_name()
    with streamed(cluster, writer) as first, streamed(cluster, writer) as second:
        with repeating(cluster, "insert into sampled values (42)"):
            sample = until(lambda: next((each for each in second if load(each)[wait]), None))
        same = until(lambda: next((each for each in first if each.time_s == sample.time_s), None))
    cluster.query("drop table sampled")
    assert same.sessions == sample.sessions
    session = next(each for each in sample.sessions if each.wait_name == wait)
    texts = {key: text for each in second for key, text in each.texts.items()}
    assert texts[session.sql_id] == "insert into sampled values (42)"
    assert "?" in texts[session.tokenized_id]
    assert (session.user, session.host, sample.limitation) == (MASTER, "127.0.0.1", "")


def test_sampling_is_not_activity(database):
    cluster = database.cluster
    before = until(lambda: None if (now := activity(cluster)).busy else now, "an idle server")
    with streamed(cluster, cluster.writer_name()) as samples:
        later(samples)
        assert activity(cluster) == before


@pytest.mark.long
@pytest.mark.parametrize("engine", ["postgres", "mysql"])
def test_a_sampled_cluster_pauses(fleet, engine):
    fleet.boreal("create", "idle", f"--engine={engine}", "--pause-after=5s")
    try:
        cluster = LocalCluster(directory_of(fleet.directory, "idle"))
        with ExitStack() as stream:
            with cluster.held():
                agent = psutil.Process(cluster.pid("db-1"))
                stream.enter_context(pytest.raises(aio.AioRpcError))  # when the agent ends
                stream.enter_context(streamed(cluster, "db-1"))
            until(lambda: not agent.is_running(), "the pause")
    finally:
        fleet.boreal("drop", "idle", "--yes")


@pytest.mark.long
def test_a_stream_outlasts_a_switchover_a_crash_and_a_frozen_server(database):
    cluster = database.cluster
    former = cluster.writer_name()
    with database.reader():
        (reader,) = cluster.reader_names()
        with streamed(cluster, former) as old, streamed(cluster, reader) as new:
            sees_clients(database, new, reader)
            cluster.boreal("failover")
            sees_clients(database, new, reader)
            sees_clients(database, old, former)
            for number in (signal.SIGKILL, signal.SIGSTOP):
                pid = cluster.instance_status(former).postgres_pid
                server = psutil.Process(pid)
                for process in (server, *server.children()):
                    with suppress(psutil.NoSuchProcess):
                        process.send_signal(number)
                until(lambda pid=pid: cluster.instance_status(former).postgres_pid not in {0, pid})
                sees_clients(database, old, former)
            statistics = until(lambda: next((s for s in new if s.statistics.statements), None))
            assert statistics.statistics.interval_s > 0
    assert all(a.time_s < b.time_s for a, b in itertools.pairwise(old))
    assert {each.user for sample in old + new for each in sample.sessions} <= {MASTER, ""}
