"""Fills log groups from the agents: the servers' exported logs, and Enhanced Monitoring."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Hashable, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Final, NoReturn

from grpc import aio

from aws_api.agents import for_each_agent
from aws_api.logs.splitting import EXPORTED_TYPES, Splitter
from aws_api.logs.store import Destination, LogStore, deliver
from aws_api.logs.tables import Event, Tables
from aws_api.rds.context import RdsContext
from aws_api.rds.resources import Instance
from aws_api.wire.errors import AwsError
from boreal.errors import NotNow
from boreal.rpc.generated import logs_pb2, logs_pb2_grpc

OS_METRICS: Final = "RDSOSMetrics"
_OS_METRICS_DAYS: Final = 30
_OS_ENGINES: Final = {"aurora-postgresql": "Postgres", "aurora-mysql": "Aurora"}
_STREAM_SUFFIXES: Final = {"postgresql": ".0"}
_CLEAN_EVERY_S: Final = 3600


async def export_logs(context: RdsContext, store: LogStore) -> NoReturn:
    """Export the logs that each cluster asks for."""

    def wanted(instance: Instance) -> Hashable:
        return frozenset(_destination(instance, each) for each in _exported(instance))

    await for_each_agent(context, "the log export", wanted, partial(export_instance, store))


async def export_os_metrics(context: RdsContext, store: LogStore) -> NoReturn:
    """Store the samples of each instance that has Enhanced Monitoring."""

    def wanted(instance: Instance) -> Hashable:
        interval_s = instance.monitoring.interval_s
        return interval_s and (interval_s, instance.name)

    await for_each_agent(context, "Enhanced Monitoring", wanted, partial(_monitor, store))


async def forget_deleted(context: RdsContext, store: LogStore) -> NoReturn:
    """Periodically delete the export cursors of deleted instances. Their log events stay."""
    while True:
        await asyncio.sleep(_CLEAN_EVERY_S)
        if context.watched:
            sources = [
                _source(instance, log_type)
                for instance in context.watched.instances.values()
                for log_type in instance.cluster.engine.log_types
            ]
            await store.run(partial(Tables.keep_cursors, sources=sources))


def _exported(instance: Instance) -> list[str]:
    return sorted(instance.monitoring.log_exports & EXPORTED_TYPES)


def _destination(instance: Instance, log_type: str) -> Destination:
    cluster = instance.cluster
    owner = f"instance/{instance.name}" if cluster.is_standalone else f"cluster/{cluster.name}"
    return Destination(
        group=f"/aws/rds/{owner.replace(':', '-')}/{log_type}",
        stream=instance.name + _STREAM_SUFFIXES.get(log_type, ""),
    )


def _source(instance: Instance, log_type: str) -> str:
    return f"{instance.resource_id}/{log_type}"


async def export_instance(store: LogStore, instance: Instance, channel: aio.Channel) -> None:
    """Export an instance's logs, starting at the stored cursors, until its agent stops."""
    splitters = {each: Splitter(each) for each in _exported(instance)}
    cursors = await store.run(lambda tables: [_cursor(tables, instance, x) for x in splitters])
    call = logs_pb2_grpc.LogsStub(channel).FollowLogs(logs_pb2.FollowLogsRequest(cursors=cursors))
    try:
        async for piece in call:
            start, splitter = piece.start, splitters[piece.start.log_type]
            if events := splitter.feed(
                start.position, piece.data, after_gap=piece.after_gap, settled=piece.settled
            ):
                cursor = f"{start.directory_id}/{splitter.position}"
                await store.run(partial(_store, instance, start.log_type, events, cursor))
    finally:
        call.cancel()


def _cursor(tables: Tables, instance: Instance, log_type: str) -> logs_pb2.LogCursor:
    directory_id, _, position = tables.cursor(_source(instance, log_type)).rpartition("/")
    return logs_pb2.LogCursor(
        log_type=log_type, directory_id=directory_id, position=int(position or 0)
    )


def _store(
    instance: Instance, log_type: str, events: Sequence[Event], cursor: str, tables: Tables
) -> None:
    _deliver(_destination(instance, log_type), events, tables)
    tables.set_cursor(_source(instance, log_type), cursor)


def _deliver(to: Destination, events: Sequence[Event], tables: Tables) -> None:
    try:
        deliver(tables, to, events)
    except AwsError as error:  # too many groups or streams
        raise NotNow(error.message) from error


async def _monitor(store: LogStore, instance: Instance, channel: aio.Channel) -> None:
    to = Destination(group=OS_METRICS, stream=instance.resource_id, retention_days=_OS_METRICS_DAYS)
    request = logs_pb2.StreamOsMetricsRequest(interval_s=instance.monitoring.interval_s)
    call = logs_pb2_grpc.LogsStub(channel).StreamOsMetrics(request)
    try:
        async for sample in call:
            await store.run(partial(_deliver, to, [_os_event(instance, sample)]))
    finally:
        call.cancel()


def _os_event(instance: Instance, sample: logs_pb2.OsMetrics) -> Event:
    document = {
        "engine": _OS_ENGINES[instance.cluster.engine.name],
        "instanceID": instance.name,
        "instanceResourceID": instance.resource_id,
        "timestamp": f"{datetime.fromtimestamp(sample.unix_ms / 1000, UTC):%Y-%m-%dT%H:%M:%SZ}",
        "version": 1,
        **json.loads(sample.document),
    }
    return Event(sample.unix_ms, json.dumps(document, separators=(",", ":")))
