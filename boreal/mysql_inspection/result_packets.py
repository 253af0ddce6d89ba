"""Reads a query's rows as the packets of MySQL's text protocol.

PyMySQL's cursors make several objects for each row, which takes as long as inserting it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from pymysql.err import raise_mysql_exception

_NULL, _END, _ERROR = 0xFB, 0xFE, 0xFF
_MAX_END_BYTES: Final = 8
"""The longest packet that ends a result. A longer one with the same first byte is a row."""
_CONTINUED_BYTES: Final = 2**24 - 1
"""The size of a packet that the next one continues."""
_LENGTH_BYTES: Final = (1,) * 0xFC + (3, 4, 9)
"""How many bytes a value's length takes, by the first of them."""


def read_rows(connection: Any, sql: str, batch_bytes: int) -> Iterator[list[bytes]]:
    """Run a query on a PyMySQL connection, and yield its rows as they arrive, undecoded.

    A batch has at most `batch_bytes`, or a single row. Raises pymysql.Error.
    """
    connection.query(sql, unbuffered=True)
    connection._result.unbuffered_active = False  # noqa: SLF001 - or PyMySQL reads the rows too
    read = connection._read_bytes  # noqa: SLF001
    batch: list[bytes] = []
    size_bytes = 0
    while True:
        packet = read(int.from_bytes(read(4)[:3], "little"))
        if len(packet) == _CONTINUED_BYTES:
            parts = [packet]
            while len(parts[-1]) == _CONTINUED_BYTES:
                parts.append(read(int.from_bytes(read(4)[:3], "little")))
            packet = b"".join(parts)
        if packet[0] >= _END:
            if packet[0] == _ERROR:
                raise_mysql_exception(packet)
            if len(packet) <= _MAX_END_BYTES:
                break
        size_bytes += len(packet)
        if size_bytes > batch_bytes and batch:
            yield batch
            batch, size_bytes = [], len(packet)
        batch.append(packet)
    if batch:
        yield batch


def values(row: bytes) -> list[bytes | None]:
    """Split an undecoded row into its values."""
    found: list[bytes | None] = []
    at = 0
    while at < len(row):
        first = row[at]
        start = at + _LENGTH_BYTES[first]
        length = first if first < _NULL else int.from_bytes(row[at + 1 : start], "little")
        at = start + length
        found.append(None if first == _NULL else row[start:at])
    return found


def only_values(rows: list[bytes]) -> list[bytes]:
    """The value of each of these undecoded rows, which have one column. NULL is empty."""
    return [row[_LENGTH_BYTES[row[0]] :] for row in rows]
