"""The copy of one table: a consistent read, which takes no row locks."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import pyarrow as pa
from pymysql.constants import COMMAND, ER

from boreal.errors import BorealError, NotNow
from warehouse.errors import TableFailed
from warehouse.interfaces import Connect
from warehouse.model import Position, Table
from warehouse.sources.mysql import catalog, values, wire
from warehouse.sources.mysql.catalog import Name
from warehouse.sources.mysql.charsets import BINARY, UTF8, Charsets
from warehouse.sources.mysql.column_types import ColumnType
from warehouse.sources.mysql.positions import committed_position, logged_position
from warehouse.sources.mysql.session import SILENCE_S, Session, SqlFailed, connected, quoted

_BATCH_BYTES: Final = 4 * 1024 * 1024
_PROBE_S: Final = 0.5
_GONE: Final = frozenset({ER.BAD_DB_ERROR, ER.NO_SUCH_TABLE})
_NUMBERS: Final = frozenset(
    {"tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "bit", "year"}
)


class _Reading(NamedTuple):
    """How a table's snapshot selects and converts a column, so that a value's text equals that from
    the binlog.
    """

    expression: str = "{}"
    text: Callable[[bytes], str] | None = None
    """The function that converts a value to text; None if the server sends that text, in UTF-8."""


def _reading(own: ColumnType, charsets: Charsets) -> _Reading:
    if own.charset == BINARY:
        return _Reading(text=values.binary_text)
    if own.charset:
        return _Reading(text=None if own.charset in UTF8 else charsets.decoder(own.charset))
    # The sum has no ZEROFILL, and the cast has all digits.
    if own.name in _NUMBERS:
        is_plain = not own.is_unsigned and own.name not in {"bit", "year"}
        return _Reading("{}" if is_plain else "{} + 0")
    if own.name in {"float", "double"}:
        text = values.real_text if own.name == "float" else repr
        return _Reading("CAST({} AS DOUBLE)", lambda raw: text(float(raw)))
    return _Reading("CONCAT({}, '+00')" if own.name == "timestamp" else "{}")


@dataclass(kw_only=True)
class TableSnapshot:
    """A `Snapshot` of a MySQL table.

    Its session holds the metadata lock until the rows are read.
    """

    table: Table
    start: Position
    end: Position
    estimated_rows: int
    session: Session
    readings: Sequence[_Reading]
    abandoned: BorealError | None = field(default=None, init=False)
    """The error for which the snapshot's session was closed early, such as DDL that waits for the
    table; None if it was not.
    """

    async def rows(self) -> AsyncGenerator[pa.RecordBatch]:
        """Yield the table's rows in batches.

        Raises TableFailed, and NotNow if the copy was aborted for a user's DDL.
        """
        try:
            async for rows in self._result():
                yield await asyncio.to_thread(self._batch, rows)
        except BorealError as error:
            raise self.abandoned or error from None
        finally:
            self.session.close()

    async def _result(self) -> AsyncIterator[list[bytes]]:
        expressions = ", ".join(
            reading.expression.format(quoted(column.name))
            for reading, column in zip(self.readings, self.table.columns, strict=True)
        )
        # The primary index has the rows in the order of their pages.
        table = f"{quoted(self.table.schema, self.table.name)} FORCE INDEX (PRIMARY)"
        await self.session.rows("SET character_set_results = NULL")
        await self.session.send(COMMAND.COM_QUERY, f"SELECT {expressions} FROM {table}".encode())  # noqa: S608
        header = len(self.readings) + 2  # their number, the columns, and an EOF packet
        is_complete = False
        while not is_complete:
            messages = await self.session.receive(_BATCH_BYTES)
            rows, header = messages[header:], max(0, header - len(messages))
            if is_complete := bool(rows) and wire.is_end(rows[-1]):
                rows.pop()
                self.session.close()
            if rows:
                yield rows

    def _batch(self, rows: list[bytes]) -> pa.RecordBatch:
        flat, arrays = wire.values_of(rows), []
        for index, (_, text) in enumerate(self.readings):
            raw = flat[index :: len(self.readings)]
            try:
                if text is None:
                    arrays.append(pa.array(raw, pa.binary()).cast(pa.string()))
                else:
                    texts = [None if each is None else text(each) for each in raw]
                    arrays.append(pa.array(texts, pa.string()))
            except UnicodeDecodeError, pa.ArrowInvalid:
                raise TableFailed(
                    self.table.id,
                    f"a value of its column {self.table.columns[index].name} has bytes that stand "
                    "for no Unicode character; correct that value",
                ) from None
        return pa.RecordBatch.from_arrays(arrays, [each.name for each in self.table.columns])


@asynccontextmanager
async def open_snapshot(
    session: Session, connect: Connect, name: Name, charsets: Charsets
) -> AsyncIterator[TableSnapshot | None]:
    """Take a table's snapshot in `session`, which is of no other use afterwards.

    Yields None if the table does not exist. Raises TableFailed.
    """
    snapshot = await _begin(session, name, charsets)
    if snapshot is None:
        yield None
        return
    watching = asyncio.create_task(_make_way(snapshot, connect), name="metadata lock")
    try:
        yield snapshot
    finally:
        watching.cancel()
        await asyncio.wait({watching})


async def _begin(session: Session, name: Name, charsets: Charsets) -> TableSnapshot | None:
    # The server ends the session, and so its lock, if this process is suspended.
    await session.rows("SET wait_timeout = %s", (SILENCE_S,))
    await session.rows("START TRANSACTION")
    # Under the metadata lock the definition stays. A locking read opens no read view yet.
    if not await _lock_definition(session, name, "FOR SHARE"):
        return None
    start = await committed_position(session)
    definition = (await catalog.read_definitions(session, [name], charsets)).get(name)
    if definition is None:  # it is a view
        return None
    if definition.table.problem:
        raise TableFailed(name.id, definition.table.problem)
    await session.rows(f"SELECT 1 FROM {quoted(*name)} LIMIT 1")  # noqa: S608
    return TableSnapshot(
        table=definition.table,
        start=start,
        end=await logged_position(session),
        estimated_rows=await catalog.estimated_rows(session, name),
        session=session,
        readings=[_reading(each, charsets) for each in definition.types],
    )


async def _lock_definition(session: Session, name: Name, locking: str = "") -> bool:
    """Take a table's shared metadata lock, and return whether the table exists.

    Raises NotNow if an exclusive lock is held or awaited.
    """
    try:
        await session.rows(f"SELECT 1 FROM {quoted(*name)} LIMIT 0 {locking}")  # noqa: S608
    except SqlFailed as error:
        if error.is_lock_timeout:
            raise NotNow(f"DDL or a lock at the source needs {'.'.join(name)} first") from None
        if error.number not in _GONE:
            raise
        return False
    return True


async def _make_way(snapshot: TableSnapshot, connect: Connect) -> None:
    """Abort a table's snapshot once DDL waits for its metadata lock, since all other uses of the
    table queue behind that DDL.

    A second session detects that by trying the lock. `metadata_locks` of the Performance Schema is
    empty by default.
    """
    await asyncio.sleep(_PROBE_S)
    try:
        async with connected(connect) as probe:
            while True:
                await _lock_definition(probe, Name.of(snapshot.table.id))
                await asyncio.sleep(_PROBE_S)
    except BorealError as error:
        snapshot.abandoned = error
        snapshot.session.close()
