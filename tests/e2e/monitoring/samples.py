"""Samples of sessions, from an agent's stream and from Performance Insights."""

from __future__ import annotations

import asyncio
import json
import threading
import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

from boreal.client.control import connect
from boreal.rpc.generated import insights_pb2, insights_pb2_grpc
from tests.support.compute_node.samples import in_background, load
from tests.support.waiting import until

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


def top(fleet, cluster, *options):
    output = fleet.boreal("top", f"--cluster={cluster}", "--json", *options)
    return json.loads(output[output.index("{") :])  # standard error repeats --window


def loads_since(pi, resource_id, start):
    """The load of each sampled second, by its end."""
    answer = pi.get_resource_metrics(
        ServiceType="RDS",
        Identifier=resource_id,
        MetricQueries=[{"Metric": "db.load.avg"}],
        StartTime=start,
        EndTime=datetime.now(UTC) + timedelta(seconds=2),
        PeriodInSeconds=1,
    )
    return {point["Timestamp"]: point["Value"] for point in answer["MetricList"][0]["DataPoints"]}


def await_samples(pi, resource_id, count=1):
    """Return the time from which that many new samples exist."""
    start = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=2)
    until(lambda: len(loads_since(pi, resource_id, start)) >= count, "samples")
    return start
