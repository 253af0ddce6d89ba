"""Stores the new events and publishes them to the topics of their subscriptions."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, astuple, fields
from datetime import UTC, datetime
from functools import partial
from sqlite3 import Connection
from typing import Final, NoReturn

from aws_api.rds.context import RdsContext
from aws_api.rds.events import integrations
from aws_api.rds.events.derivation import Observation, Progress, derive
from aws_api.rds.events.model import ARN_KINDS, Event, EventSubscription, sources
from aws_api.rds.integration_status import join, report
from aws_api.rds.inventory import Inventory
from aws_api.rds.resources import Cluster
from aws_api.sns.messages import Message
from aws_api.sns.outbox import Outbox
from aws_api.sqlite_file import SqliteFile
from boreal.concurrency.tasks import Backoff
from boreal.errors import BorealError, NotNow
from boreal.observability import logs
from boreal.rpc.generated.control_pb2 import Event as Logged

MAX_EVENTS: Final = 20_000
_SHORTEST_INTERVAL_S: Final = 0.25
_AFTER_CHANGE_S: Final = 2.0
_LONGEST_INTERVAL_S: Final = 30.0
_CATCH_UP_S: Final = 3.0
_COLUMNS: Final = [each.name for each in fields(Event)]
_DOCUMENTATION: Final = (
    "http://docs.amazonwebservices.com/AmazonRDS/latest/UserGuide/USER_Events.html"
)
"""The URL that begins a notification's `Event ID`. On AWS that field is a link, and subscribers
take the event's code from its end.
"""

_log = logs.Log()


class EventCollector:
    """Derives RDS events, stores them, and publishes them to their subscriptions' topics.

    Events, the progress that covers them and their messages are stored in one transaction.
    """

    def __init__(self, context: RdsContext, file: SqliteFile, outbox: Outbox) -> None:
        self._context = context
        self._file = file
        self._outbox = outbox
        self._lock = asyncio.Lock()

    async def run(self) -> NoReturn:
        """Collect events periodically, and after each change of the catalog, as most come with
        one.
        """
        context, interval = self._context, Backoff(_AFTER_CHANGE_S, _LONGEST_INTERVAL_S)
        while True:
            seen = context.watched
            try:
                await self.collect()
            except NotNow as error:
                _log.warning("cannot store the events", why=error.message)
            await asyncio.sleep(_SHORTEST_INTERVAL_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(interval.delay_s):
                    await context.wait_for_listing(after=seen)
            if context.watched is seen:
                interval.increase()
            else:
                interval.reset()

    async def events(self, since: float, until: float) -> list[Event]:
        """The events of a time range, oldest first; without a control plane, those known so far."""
        with suppress(TimeoutError, NotNow):
            async with asyncio.timeout(_CATCH_UP_S):
                await self.collect()
        return await self._file.run(partial(_select, since=since, until=until))

    async def collect(self) -> None:
        """Derive, store and publish the new events once, after waiting for a first listing.

        It is safe to cancel. Raises NotNow.
        """
        context = self._context
        await context.wait_for_listing(after=None)
        async with self._lock:
            before = await self._file.run(_progress)
            inventory = context.watched or await context.inventory()
            clusters = {each.resource_id: each for each in inventory.listed_clusters}
            entries = await asyncio.gather(*(self._log_of(x, before) for x in clusters.values()))
            logs = dict(zip(clusters, entries, strict=True))
            events, after = derive(before, inventory, logs, context.clock())
            more, statuses = await self._of_integrations(before or {}, inventory)
            events, after = [*events, *more], {**after, **statuses}
            if after != before:
                subscriptions = context.records.every(EventSubscription)
                published = [
                    (each.topic, self._notification(event, inventory))
                    for event in events
                    for each in subscriptions
                    if each.wants(event)
                ]
                await self._outbox.publish(
                    published, partial(_store, events=events, progress=after)
                )

    async def _of_integrations(
        self, before: Progress, inventory: Inventory
    ) -> tuple[list[Event], Progress]:
        observed, now = [], self._context.clock()
        if inventory.integrations:
            reported = await report(self._context)
            observed = [join(each, reported, now) for each in inventory.integrations.values()]
        return integrations.derive(before, observed, now)

    async def _log_of(self, cluster: Cluster, progress: Progress | None) -> Sequence[Logged]:
        seen = (progress or {}).get(cluster.resource_id)
        with suppress(BorealError):  # it is being created or deleted, or the control plane is down
            return await self._context.control.of(cluster.spec.name).events(
                seen.last_logged if seen else 0
            )
        return ()

    def _notification(self, event: Event, inventory: Inventory) -> Message:
        arn = self._context.arn(ARN_KINDS[event.source_type], event.source)
        resource = sources(inventory)[event.source_type].get(event.source)
        document = {
            "Event Source": event.source_type,
            "Event Time": timestamp(event.at),
            "Identifier Link": "",
            "Source ID": event.source,
            "Source ARN": arn,
            "Event ID": f"{_DOCUMENTATION}#{event.code}",
            "Event Message": event.message,
            "Tags": dict(resource.spec.tags) if resource else {},
        }
        attributes = {"Resource": arn, "EventID": event.code}
        return Message(
            text=json.dumps(document),
            subject="RDS Notification Message",
            at=self._context.clock(),
            attributes={name: {"Type": "String", "Value": x} for name, x in attributes.items()},
        )


def timestamp(unix_s: float) -> str:
    """A time as RDS writes it in text."""
    return f"{datetime.fromtimestamp(unix_s, UTC):%Y-%m-%d %H:%M:%S.%f}"[:-3]


def _progress(db: Connection) -> Progress | None:
    row = db.execute("select progress from event_progress").fetchone()
    return {key: Observation(**each) for key, each in json.loads(row[0]).items()} if row else None


def _store(db: Connection, events: Sequence[Event], progress: Progress) -> None:
    db.executemany("insert into events values (null, ?, ?, ?, ?, ?, ?)", map(astuple, events))
    db.execute("delete from events where id <= (select max(id) from events) - ?", [MAX_EVENTS])
    text = json.dumps({key: asdict(each) for key, each in progress.items()})
    db.execute("replace into event_progress values (1, ?)", [text])


def _select(db: Connection, since: float, until: float) -> list[Event]:
    rows = db.execute(
        "select * from events where at between ? and ? order by at, id", (since, until)
    )
    return [Event(**dict(zip(_COLUMNS, row[1:], strict=True))) for row in rows]
