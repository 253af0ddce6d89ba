"""The tables of log groups, streams and events. Each instance wraps one open transaction.

Two rules bound the file. Events past their group's retention are deleted. Above the size limit the
largest stream loses its oldest events, so a noisy stream displaces itself before any other.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from aws_api.sqlite_file import EncryptedColumn, used_bytes
from aws_api.wire.errors import AwsError

FORMAT: Final = 1
ENCRYPTED_FORMAT: Final = 2
"""The format in which `events.message` is encrypted."""
SCHEMA: Final = """
create table groups (
    id integer primary key autoincrement, name text not null unique, created_ms integer not null,
    retention_days integer, tags text not null);
create table streams (
    id integer primary key autoincrement, group_id integer not null, name text not null,
    created_ms integer not null, last_ms integer, ingested_ms integer,
    size_bytes integer not null default 0, unique (group_id, name));
create table events (
    id integer primary key autoincrement, group_id integer not null, stream_id integer not null,
    at_ms integer not null, ingested_ms integer not null, size_bytes integer not null,
    message text not null);
create index events_of_stream on events (stream_id, at_ms);
create index events_of_group on events (group_id, at_ms);
create table cursors (source text primary key, cursor text not null) without rowid
"""

MAX_GROUPS: Final = 2_000
MAX_STREAMS: Final = 10_000
EVENT_OVERHEAD_BYTES: Final = 26
"""The bytes that CloudWatch Logs adds to each message when it counts an event's size."""
DAY_MS: Final = 86_400_000
_EVICTION_STEPS: Final = 256
"""The size of an eviction step, as a divisor: one step frees 1/256 of the file's limit."""


class Event(NamedTuple):
    """A log event to store. It is a tuple because a busy log makes thousands in a second."""

    at_ms: int
    message: str

    @property
    def size_bytes(self) -> int:
        """The event's size as CloudWatch Logs counts it."""
        return len(self.message.encode()) + EVENT_OVERHEAD_BYTES


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A log group."""

    id: int
    name: str
    created_ms: int
    retention_days: int | None
    tags: Mapping[str, str]

    def oldest_ms(self, now_ms: int) -> int:
        """The time before which the group's events have expired; 0 without a retention."""
        return now_ms - self.retention_days * DAY_MS if self.retention_days else 0


class Stream(NamedTuple):
    """A log stream: a row of `streams`."""

    id: int
    group_id: int
    name: str
    created_ms: int
    last_ms: int | None
    ingested_ms: int | None
    size_bytes: int


class Tables:
    """Reads and changes the tables. Methods raise AwsError with the codes of CloudWatch Logs."""

    def __init__(
        self,
        connection: sqlite3.Connection,
        now_ms: int,
        limit_bytes: int,
        messages: EncryptedColumn,
    ) -> None:
        self._messages = messages
        self.connection = connection
        self.now_ms = now_ms
        self._limit_bytes = limit_bytes

    def _value(self, query: str, *arguments: object) -> Any:
        row = self.connection.execute(query, arguments).fetchone()
        return row[0] if row else None

    # --- groups ----------------------------------------------------------------------------------

    def group_names(self) -> list[str]:
        """The names of all log groups, in ASCII order."""
        return [name for (name,) in self.connection.execute("select name from groups order by 1")]

    def find_group(self, name: str) -> Group | None:
        """The group of that name, if there is one."""
        row = self.connection.execute("select * from groups where name = ?", (name,)).fetchone()
        if row is None:
            return None
        key, _, created_ms, days, tags = row
        return Group(
            id=key, name=name, created_ms=created_ms, retention_days=days, tags=json.loads(tags)
        )

    def group(self, name: str) -> Group:
        """Get a log group by name. Raises AwsError if it does not exist."""
        if found := self.find_group(name):
            return found
        raise AwsError("ResourceNotFoundException", "The specified log group does not exist.")

    def create_group(self, name: str, tags: Mapping[str, str], days: int | None = None) -> Group:
        """Add a group whose events expire after `days`, or never."""
        if self.find_group(name):
            raise _exists("group")
        if self._value("select count(*) from groups") >= MAX_GROUPS:
            raise _too_many(MAX_GROUPS, "groups")
        self.connection.execute(
            "insert into groups values (null, ?, ?, ?, ?)",
            (name, self.now_ms, days, json.dumps(tags, ensure_ascii=False)),
        )
        self.evict()
        return self.group(name)

    def update_group(self, group: Group) -> None:
        """Store a log group's retention and tags."""
        self.connection.execute(
            "update groups set retention_days = ?, tags = ? where id = ?",
            (group.retention_days, json.dumps(group.tags, ensure_ascii=False), group.id),
        )

    def delete_group(self, group: Group) -> None:
        """Delete a log group with its streams and events."""
        self.connection.execute("delete from events where group_id = ?", (group.id,))
        self.connection.execute("delete from streams where group_id = ?", (group.id,))
        self.connection.execute("delete from groups where id = ?", (group.id,))

    def stored_bytes(self, group: Group) -> int:
        """The total size of a log group's events."""
        return self._value("select sum(size_bytes) from streams where group_id = ?", group.id) or 0

    # --- streams ---------------------------------------------------------------------------------

    def streams(self, group: Group) -> list[Stream]:
        """A group's streams, sorted by name."""
        query = "select * from streams where group_id = ? order by name"
        return [Stream(*row) for row in self.connection.execute(query, (group.id,))]

    def find_stream(self, group: Group, name: str) -> Stream | None:
        """The stream of that name, if there is one."""
        row = self.connection.execute(
            "select * from streams where group_id = ? and name = ?", (group.id, name)
        ).fetchone()
        return Stream(*row) if row else None

    def stream(self, group: Group, name: str) -> Stream:
        """Get a group's log stream by name. Raises AwsError if it does not exist."""
        if found := self.find_stream(group, name):
            return found
        raise AwsError("ResourceNotFoundException", "The specified log stream does not exist.")

    def create_stream(self, group: Group, name: str) -> Stream:
        """Add an empty stream."""
        if self.find_stream(group, name):
            raise _exists("stream")
        if self._value("select count(*) from streams") >= MAX_STREAMS:
            raise _too_many(MAX_STREAMS, "streams")
        self.connection.execute(
            "insert into streams (group_id, name, created_ms) values (?, ?, ?)",
            (group.id, name, self.now_ms),
        )
        return self.stream(group, name)

    def delete_stream(self, stream: Stream) -> None:
        """Delete a log stream with its events."""
        self.connection.execute("delete from events where stream_id = ?", (stream.id,))
        self.connection.execute("delete from streams where id = ?", (stream.id,))

    def first_ms(self, stream: Stream) -> int | None:
        """The time of a stream's oldest event; None if it has none."""
        first: int | None = self._value(
            "select min(at_ms) from events where stream_id = ?", stream.id
        )
        return first

    # --- events ----------------------------------------------------------------------------------

    def append(self, stream: Stream, events: Sequence[Event]) -> None:
        """Add events that are in the order of their times."""
        if not events:
            return
        sizes = [each.size_bytes for each in events]
        message = "encrypted(?)" if self._messages.is_due() else "?"  # spares a call for each row
        self.connection.executemany(
            f"insert into events values (null, ?, ?, ?, ?, ?, {message})",  # noqa: S608
            (
                (stream.group_id, stream.id, at_ms, self.now_ms, size_bytes, text)
                for (at_ms, text), size_bytes in zip(events, sizes, strict=True)
            ),
        )
        self.connection.execute(
            "update streams set size_bytes = size_bytes + ?, ingested_ms = ?,"
            " last_ms = max(coalesce(last_ms, 0), ?) where id = ?",
            (sum(sizes), self.now_ms, events[-1].at_ms, stream.id),
        )
        self.evict()

    def evict(self) -> None:
        """Delete the oldest events of the largest streams until the file is within its limit."""
        while used_bytes(self.connection) > self._limit_bytes:
            largest = self._value(
                "select id from streams where size_bytes > 0 order by size_bytes desc limit 1"
            )
            if largest is None or not self._delete_oldest(largest):
                return

    def expire(self, settled_ms: int) -> bool:
        """Delete some events that are past their retention; return whether there were any."""
        expired = self.connection.execute(
            "select streams.id, ?1 - retention_days * ?2 as oldest_ms"
            " from groups join streams on group_id = groups.id where retention_days is not null"
            " and exists (select 1 from events where stream_id = streams.id and at_ms < oldest_ms)"
            " limit 16",
            (settled_ms, DAY_MS),
        ).fetchall()
        for stream_id, oldest_ms in expired:
            self._delete_oldest(stream_id, oldest_ms)
        return bool(expired)

    def _delete_oldest(self, stream_id: int, before_ms: float = float("inf")) -> int:
        """Delete a stream's oldest events, up to the size of one eviction step; return their
        size.
        """
        keys, freed_bytes = [], 0
        rows = self.connection.execute(
            "select id, size_bytes from events where stream_id = ? and at_ms < ?"
            " order by at_ms, id",
            (stream_id, before_ms),
        )
        for key, size_bytes in rows:
            keys.append((key,))
            freed_bytes += size_bytes
            if freed_bytes * _EVICTION_STEPS >= self._limit_bytes:
                break
        rows.close()
        self.connection.executemany("delete from events where id = ?", keys)
        self.connection.execute(
            "update streams set size_bytes = size_bytes - ? where id = ?", (freed_bytes, stream_id)
        )
        return freed_bytes

    # --- how far each exported log has been read -------------------------------------------------

    def cursor(self, source: str) -> str:
        """The position up to which the server log `source` is exported; empty before its first
        event.
        """
        return self._value("select cursor from cursors where source = ?", source) or ""

    def set_cursor(self, source: str, cursor: str) -> None:
        """Store an exported log's cursor.

        Call it in the transaction that appends the events, so that none is lost or repeated.
        """
        self.connection.execute("insert or replace into cursors values (?, ?)", (source, cursor))

    def keep_cursors(self, sources: Sequence[str]) -> None:
        """Delete all export cursors except those of `sources`."""
        self.connection.execute(
            "delete from cursors where source not in (select value from json_each(?))",
            (json.dumps(sources),),
        )


def _exists(kind: str) -> AwsError:
    return AwsError("ResourceAlreadyExistsException", f"The specified log {kind} already exists")


def _too_many(most: int, kinds: str) -> AwsError:
    return AwsError("LimitExceededException", f"There can be {most} log {kinds}. Delete some.")
