"""An integration: one stream for each source database that its data filter includes."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import partial
from pathlib import Path
from typing import Protocol

from boreal.concurrency.tasks import TaskGroup
from boreal.concurrency.threads import in_thread
from boreal.errors import BadUsage
from boreal.model import data_filter
from boreal.model.data_filter import DataFilter
from boreal.observability import logs
from boreal.rpc.generated.warehouse_pb2 import IntegrationStatus
from warehouse.interfaces import Connect, Destination, Includes, Source
from warehouse.replication.bounds import Bounds
from warehouse.replication.failures import cause_of
from warehouse.replication.record import Record
from warehouse.replication.status import summarize
from warehouse.replication.stream import Stream
from warehouse.replication.writers import Writers

_log = logs.Log()


class Connectors(Protocol):
    """A factory for the source and the destination of an integration's stream. It does no I/O."""

    def source(self, record: Record, database: str, connect: Connect, includes: Includes) -> Source:
        """Make a stream's source for the integration's database engine."""

    def destination(self, record: Record, database: str) -> Destination:
        """Make a stream's destination: the integration's Iceberg URL, or else its namespace."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """The directories, services and limits that all integrations share."""

    records: Path
    spools: Path
    connectors: Connectors
    writers: Writers
    bounds: Bounds


class _End(Enum):
    REMOVE = auto()
    """End a stream because the data filter no longer includes its database."""
    RELEASE = auto()
    """End a stream because its integration is deleted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Job:
    stream: Stream
    goal: DataFilter | _End
    task: asyncio.Task[None]


class Integration:
    """A running integration, which starts and stops its streams to match the catalog."""

    def __init__(self, record: Record, context: Context, *, is_saved: bool) -> None:
        self._context = context
        self._record = self._wanted = record
        self._saved = record if is_saved else None
        self._changed = asyncio.Event()
        self._jobs: dict[str, _Job] = {}
        self._error = ""

    def want(self, record: Record | None) -> None:
        """Set the desired state to the catalog's record; None if the catalog no longer has it."""
        wanted = record or replace(self._wanted, is_deleted=True)
        if wanted != self._wanted:
            self._wanted = wanted
            self._changed.set()

    async def run(self) -> None:
        """Run the streams until the integration is deleted and no source retains log for it."""
        try:
            async with TaskGroup() as group:
                while not await self._attempt(group):
                    if self._error:
                        await asyncio.sleep(self._context.bounds.longest_retry_s)
                    else:
                        await self._changed.wait()
        finally:
            for job in self._jobs.values():
                await job.stream.close()

    async def refresh(self, database: str, tables: Collection[tuple[str, str]]) -> None:
        """Have tables of a source database copied again.

        Raises BadUsage if it is not replicated.
        """
        if (job := self._jobs.get(database)) is None or isinstance(job.goal, _End):
            raise BadUsage(f"the integration {self._record.name} no longer fills this database")
        await job.stream.refresh(tables)

    def status(self, *, with_tables: bool) -> IntegrationStatus:
        """Return the status of the integration and its streams; see proto/warehouse.proto."""
        record, streams = self._record, []
        for database, job in self._jobs.items():
            if job.goal is not _End.REMOVE:
                streams.append(job.stream.status(with_tables=with_tables and not record.is_deleted))
                streams[-1].source_database = database
        status = IntegrationStatus(
            id=record.id,
            name=record.name,
            cluster=record.cluster,
            namespace=record.namespace,
            iceberg_url=record.iceberg_url,
            data_filter=record.data_filter,
        )
        summarize(status, streams)
        if self._error:
            status.state, status.error = IntegrationStatus.NEEDS_ATTENTION, self._error
        if self._wanted.is_deleted:
            status.state = IntegrationStatus.DELETING
            status.ClearField("lag_ms")
        return status

    async def _attempt(self, group: TaskGroup) -> bool:
        self._changed.clear()
        try:
            is_done = await self._reconcile(group)
        except Exception as error:  # noqa: BLE001 - the other integrations go on
            if (message := cause_of(error).message) != self._error:
                _log.warning("cannot change an integration", name=self._record.name, why=message)
            self._error = message
            return False
        self._error = ""
        return is_done

    async def _reconcile(self, group: TaskGroup) -> bool:
        ended = {each for each, job in self._jobs.items() if job.task.done()}
        kept = {each: name for each, name in self._record.streams.items() if each not in ended}
        record = replace(self._wanted, streams=kept)
        goals: dict[str, DataFilter | _End] = dict.fromkeys(kept, _End.RELEASE)
        if not record.is_deleted:
            parsed = data_filter.parse(record.data_filter, record.engine, record.default_database)
            databases = parsed.databases or ("",)
            goals = {**dict.fromkeys(kept, _End.REMOVE), **dict.fromkeys(databases, parsed)}
            record = record.with_streams(databases)
        if not goals:
            await in_thread(record.forget, self._context.records)
            return True
        if record.streams.keys() - kept.keys():
            await self._save(record)
        self._record = record
        for database in ended:
            del self._jobs[database]
        for database, goal in goals.items():
            await self._assign(database, goal, group)
        await self._save(record)  # last, so that a full disk does not keep a slot from its drop
        return False

    async def _save(self, record: Record) -> None:
        if record != self._saved:
            await in_thread(record.save, self._context.records)
            self._saved = record

    async def _assign(self, database: str, goal: DataFilter | _End, group: TaskGroup) -> None:
        context, record = self._context, self._record
        if job := self._jobs.get(database):
            if job.goal == goal:
                return
            job.task.cancel()
            await asyncio.wait([job.task])
            stream = job.stream
        else:
            destination = context.connectors.destination(record, database)
            name = f"{record.name}/{database}" if database else record.name
            stream = Stream(name, destination, context.spools, context.bounds)
        task = group.create_task(self._pursue(stream, database, goal))
        task.add_done_callback(lambda _: self._changed.set())
        self._jobs[database] = _Job(stream=stream, goal=goal, task=task)

    async def _pursue(self, stream: Stream, database: str, goal: DataFilter | _End) -> None:
        record, writers = self._record, self._context.writers
        prefix = (database,) if database else ()

        def includes(schema: str, table: str) -> bool:
            return isinstance(goal, DataFilter) and goal.includes(*prefix, schema, table)

        async def drop() -> None:
            if not writers.is_gone(record.cluster_uid):
                await source.drop()

        connect = partial(writers.access, record.cluster_uid)
        source = self._context.connectors.source(record, database, connect, includes)
        if isinstance(goal, DataFilter):
            await stream.follow(source)
        await stream.release(drop, keep_tables=goal is _End.RELEASE)
