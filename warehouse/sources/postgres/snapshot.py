"""Copies one table, with the help of the extension's `table_copy.c`.

The order is: lock the table, wait until the logged commits are visible, take the snapshot. So no
TRUNCATE or rewrite can come between snapshot and lock, and no commit falls between copy and stream.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import Final

import pyarrow as pa
from pyarrow import csv

from boreal.engines.quoting import identifier
from boreal.errors import EngineError, NotNow, Unreachable
from boreal.types import parse_lsn
from warehouse.errors import TableFailed
from warehouse.model import Position, Table, TableId
from warehouse.sources.postgres.connection import Connection
from warehouse.sources.postgres.description import MONEY, Description, table_of

EMPTY_COMMIT: Final = "select pg_logical_emit_message(true, 'boreal', '')"
"""A statement that writes a commit record, and so waits until all earlier WAL is durable."""

_BATCH_BYTES: Final = 8 << 20
_GATHER_S: Final = 0.001
"""The pause that lets COPY data accumulate.

The server writes 8 KiB at a time, and waking for each write would cost more than parsing it.
"""
_LOCK_TIMEOUT: Final = "200ms"
"""How long a copy waits for a table's lock.

It is short because DDL may meanwhile be waiting for a partition that the copy has locked already.
"""
_SCAN_TIMEOUT_S: Final = 600.0
"""The read timeout of a COPY. It is long because a scan sends nothing while it passes dead rows."""
_FIRST_LINE: Final = b"\n"
"""An empty line put before the CSV, so that a leading U+FEFF is not taken for a byte order mark."""
_MEETS_DDL: Final = {"55P03", "40P01", "42P01", "3F000"}
"""The SQLSTATEs of concurrent DDL: lock not available, deadlock, no such table or schema."""
_BAD_VALUE: Final = ("22", "54", "XX000")
"""The SQLSTATE prefixes for a value that cannot be converted to UTF-8, or whose text exceeds 1
GB.
"""


async def describe(connection: Connection, table: TableId | None = None) -> list[Description]:
    """Fetch the extension's current description of one table, if it exists, or of all tables."""
    ((text,),) = await connection.query(
        f"set boreal.table_oid = '{int(table or 0)}'; show boreal.descriptions"
    )
    descriptions: list[Description] = json.loads(str(text))
    return descriptions


@dataclass(slots=True, kw_only=True)
class PostgresSnapshot:
    """A `Snapshot` of a PostgreSQL table: an open transaction that has the table locked."""

    table: Table
    start: Position
    end: Position
    estimated_rows: int
    connection: Connection
    description: Description
    is_read: bool = False
    is_finished: bool = False
    """Whether the transaction has ended, so that the connection can be used again."""

    async def rows(self) -> AsyncGenerator[pa.RecordBatch]:
        """Yield the table's rows in batches. Raises NotNow or TableFailed.

        The rows are sure to be durable at the source only once the iteration has ended.
        """
        names = [column.name for column in self.table.columns]
        try:
            await self.connection.query(_copy_statement(self.description), _SCAN_TIMEOUT_S)
            while text := await self._read_lines():
                for batch in await asyncio.to_thread(parse_csv, text, names):
                    yield batch
            await self._finish()
        except EngineError as error:
            if error.sqlstate.startswith(_BAD_VALUE):
                raise TableFailed(
                    self.table.id, f"a value cannot be read: {error.message}. Change that value"
                ) from error
            raise _meets_ddl(self.description, error) from error
        except Unreachable as error:
            raise NotNow(
                f"the copy of {_name(self.description)} was interrupted, as it is when a statement "
                f"needs the table for itself: {error.message}"
            ) from error

    async def _read_lines(self) -> bytearray | None:
        """Read the next batch of whole CSV rows from the COPY; None after the last."""
        text = bytearray(_FIRST_LINE)
        while not self.is_read and len(text) < _BATCH_BYTES:
            message = self.connection.receive()
            if message is None:
                await self.connection.results()
                self.is_read = True
            elif message:
                text += message
            else:
                await asyncio.sleep(_GATHER_S)
                await self.connection.wait(_SCAN_TIMEOUT_S)
        return text if len(text) > len(_FIRST_LINE) else None

    async def _finish(self) -> None:
        # The snapshot may have asynchronous commits, which a failover could lose until now.
        await self.connection.query(f"commit; {EMPTY_COMMIT}")
        self.is_finished = True


async def take_snapshot(connection: Connection, table: TableId) -> PostgresSnapshot | None:
    """Lock a table and take its snapshot; None if it does not exist.

    Raises NotNow or TableFailed.
    """
    if not (found := await describe(connection, table)):
        return None
    try:
        (start,), (text,), (end,) = await connection.query(
            "begin isolation level repeatable read read only;"
            f" set local lock_timeout = '{_LOCK_TIMEOUT}'; set local tcp_user_timeout = '10min';"
            f" lock table {_source(found[0])} in access share mode;"
            " show boreal.copy_start; show boreal.descriptions; select pg_current_wal_insert_lsn()"
        )
    except EngineError as error:
        if problem := table_of(found[0]).problem:
            raise TableFailed(table, problem) from error
        raise _meets_ddl(found[0], error) from error
    locked = json.loads(str(text))
    if [_name(each) for each in locked] != [_name(found[0])]:
        raise NotNow(f"{_name(found[0])} was renamed or dropped before it could be copied")
    defined = table_of(locked[0])
    if defined.problem:
        raise TableFailed(table, defined.problem)
    return PostgresSnapshot(
        table=defined,
        start=Position(history=connection.volume, offset=parse_lsn(str(start))),
        end=Position(history=connection.volume, offset=parse_lsn(str(end))),
        estimated_rows=sum(leaf["rows"] for leaf in locked[0]["leaves"]),
        connection=connection,
        description=locked[0],
    )


def parse_csv(text: bytearray, names: list[str]) -> list[pa.RecordBatch]:
    """Parse COPY's CSV rows, which follow an empty line. Only an unquoted empty value is NULL."""
    table = csv.read_csv(
        pa.BufferReader(text),
        csv.ReadOptions(column_names=names, skip_rows=1, block_size=len(text), use_threads=False),
        csv.ParseOptions(newlines_in_values=True, ignore_empty_lines=False),
        csv.ConvertOptions(
            column_types=dict.fromkeys(names, pa.string()),
            null_values=[""],
            strings_can_be_null=True,
            quoted_strings_can_be_null=False,
            check_utf8=False,  # the server has
        ),
    )
    batches: list[pa.RecordBatch] = table.to_batches()
    return batches


def _name(description: Description) -> str:
    return f"{identifier(description['schema'])}.{identifier(description['name'])}"


def _source(description: Description) -> str:
    """Return a table's name for FROM or LOCK, with ONLY unless it is partitioned.

    A table that merely inherits from this one is replicated by itself.
    """
    return _name(description) if description["is_partitioned"] else f"only {_name(description)}"


def _copy_statement(description: Description) -> str:
    columns = ", ".join(
        identifier(column["name"]) + ("::numeric" if column["type"] == MONEY else "")
        for column in description["columns"]
    )
    query = f"select {columns} from {_source(description)}"  # noqa: S608
    return f"copy ({query}) to stdout (format csv)"


def _meets_ddl(description: Description, error: EngineError) -> NotNow | EngineError:
    if error.sqlstate not in _MEETS_DDL:
        return error
    return NotNow(f"{_name(description)} is being changed by DDL: {error.message}")
