"""Converts columns of PostgreSQL's text output into typed Arrow columns, exactly or not at all.

DuckDB's casts from text round, so they get only intervals, UUIDs and JSON, which stay text here.
Arrow's kernels convert what they can; a column with a value that they refuse is parsed in Python.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from boreal.engines.quoting import identifier
from warehouse.errors import TableFailed
from warehouse.model import Column, Key, Kind, Table
from warehouse.replica import literals
from warehouse.replica.names import stored_name
from warehouse.replica.types import MAX_DIGITS, Scales, decimal_digits, is_adaptive

_MAX_SHOWN_CHARACTERS: Final = 60
_NUMBERS: Final = {
    Kind.SMALLINT: pa.int16(),
    Kind.INTEGER: pa.int32(),
    Kind.BIGINT: pa.int64(),
    Kind.REAL: pa.float32(),
    Kind.DOUBLE: pa.float64(),
}
_CALENDAR: Final = {
    Kind.DATE: (pa.date32(), literals.parse_date),
    Kind.TIMESTAMP: (pa.timestamp("us"), literals.parse_timestamp),
    Kind.TIMESTAMPTZ: (pa.timestamp("us", "UTC"), literals.parse_timestamp),
}
_UUID: Final = r"^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$"


class _Unfit(Exception):
    """A value does not fit its column's type. The arguments are the value's text and the reason."""


def convert(table: Table, column: Column, texts: pa.Array, scales: Scales) -> pa.Array:
    """Convert strings to the Arrow type that DuckDB reads as the column's type.

    Raises TableFailed.
    """
    with _failing(table, column):
        if not column.is_array:
            return _convert(column, texts, scales)
        lists = _lists(texts)
        elements = _convert(column, lists.values, scales)
        return pa.ListArray.from_arrays(lists.offsets, elements, mask=lists.is_null())


def convert_keys(table: Table, keys: Sequence[Key], scales: Scales) -> pa.Table:
    """Convert primary keys to an Arrow table with the hidden table's column names and types."""
    columns = [table.columns[index] for index in table.key]
    return pa.table(
        {
            stored_name(column): convert(
                table, column, pa.array([key[place] for key in keys], pa.string()), scales
            )
            for place, column in enumerate(columns)
        }
    )


def needed_scale(table: Table, column: Column, texts: pa.Array) -> int:
    """Return the most decimal places among a numeric column's values, without trailing zeros."""
    with _failing(table, column):
        numbers = _trimmed(_lists(texts).values if column.is_array else texts)
        fractions = pc.ascii_ltrim(numbers, "-0123456789")
        fractions = fractions.filter(pc.starts_with(fractions, "."))
        longest: int = pc.max(pc.binary_length(fractions)).as_py() or 1
        return min(longest - 1, MAX_DIGITS)


def unfit_value(table: Table, column: Column, text: str, reason: str) -> TableFailed:
    """The error for a value that the warehouse cannot hold."""
    if len(text) > _MAX_SHOWN_CHARACTERS:
        text = text[:_MAX_SHOWN_CHARACTERS] + "..."
    return TableFailed(
        table.id,
        f"Column {identifier(column.name)} ({column.source_type or column.kind}) has the value "
        f"{text!r}: {reason}. Change the value or the column's type at the source.",
    )


def too_many_digits(scale: int) -> str:
    """Return the message that a number has too many digits for a DECIMAL(38, `scale`) column."""
    return (
        f"the warehouse holds {MAX_DIGITS} digits, and this column's values need "
        f"{'all' if scale == MAX_DIGITS else scale} of them after the decimal point"
    )


@contextmanager
def _failing(table: Table, column: Column) -> Iterator[None]:
    try:
        yield
    except _Unfit as unfit:
        raise unfit_value(table, column, *unfit.args) from None


def _convert(column: Column, texts: pa.Array, scales: Scales) -> pa.Array:  # noqa: PLR0911
    match column.kind:
        case Kind.TEXT:
            return texts
        case Kind.BOOLEAN:
            _require(texts, "^[tf]$", "it is not a boolean")
            return pc.equal(texts, "t")
        case Kind.DECIMAL:
            return _decimals(column, texts, scales)
        case Kind.DATE | Kind.TIMESTAMP | Kind.TIMESTAMPTZ:
            return _calendar(texts, *_CALENDAR[column.kind])
        case Kind.TIME:
            return _times(texts)
        case Kind.INTERVAL:
            return pa.array(_parsed(texts, literals.parse_interval), pa.string())
        case Kind.BINARY:
            return pa.array(_parsed(texts, literals.parse_binary), pa.binary())
        case Kind.UUID:
            _require(texts, _UUID, "it is not a UUID")
            return texts
        case Kind.JSON:
            _parsed(texts.filter(pc.match_substring_regex(texts, r"\\u[dD]")), literals.parse_json)
            return texts
        case _:
            return _numbers(texts, _NUMBERS[column.kind])


def _numbers(texts: pa.Array, arrow_type: pa.DataType) -> pa.Array:
    try:
        return texts.cast(arrow_type)
    except pa.ArrowInvalid:
        if len(texts) == 1:
            raise _Unfit(texts[0].as_py(), "it is not a number of that type") from None
    # Bisect to the value.
    middle = len(texts) // 2
    return pa.concat_arrays(
        [_numbers(half, arrow_type) for half in (texts[:middle], texts[middle:])]
    )


def _decimals(column: Column, texts: pa.Array, scales: Scales) -> pa.Array:
    precision, scale = decimal_digits(column, scales)
    numbers = _trimmed(texts)
    # Arrow's cast wraps around at 128 bits without an error, so the digits are counted first.
    fitting = rf"^-?0*\d{{0,{precision - scale}}}(\.\d{{0,{scale}}})?$"
    text = _first_mismatch(numbers, fitting)
    if text is None:
        return _numbers(numbers, pa.decimal128(precision, scale))
    if text in {"NaN", "Infinity", "-Infinity"}:
        raise _Unfit(text, "the warehouse's decimals are finite numbers")
    if is_adaptive(column):
        raise _Unfit(text, too_many_digits(scale))
    raise _Unfit(text, f"it does not fit DECIMAL({precision},{scale})")


def _trimmed(numbers: pa.Array) -> pa.Array:
    """Strip the trailing zeros from the fractions of numbers that are given as text."""
    trimmed = pc.ascii_rtrim(pc.ascii_rtrim(numbers, "0"), ".")
    return pc.if_else(pc.match_substring(numbers, "."), trimmed, numbers)


def _calendar(texts: pa.Array, arrow_type: pa.DataType, parse: Callable[[str], int]) -> pa.Array:
    # Arrow would read MySQL's year 0 as 1 BC.
    _parsed(texts.filter(pc.starts_with(texts, "0000")), parse)
    try:
        return texts.cast(arrow_type)
    except pa.ArrowInvalid:
        return pa.array(_parsed(texts, parse), arrow_type)


def _times(texts: pa.Array) -> pa.Array:
    try:
        on_first_day = pc.binary_replace_slice(texts, 0, 0, "1970-01-01 ").cast(pa.timestamp("us"))
    except pa.ArrowInvalid:
        return pa.array(_parsed(texts, literals.parse_time), pa.time64("us"))
    return on_first_day.cast(pa.time64("us"))


def _lists(texts: pa.Array) -> pa.ListArray:
    return pa.array(_parsed(texts, literals.parse_array), pa.list_(pa.string()))


def _parsed[Parsed](texts: pa.Array, parse: Callable[[str], Parsed]) -> list[Parsed | None]:
    values: list[Parsed | None] = []
    for text in texts.to_pylist():
        try:
            values.append(None if text is None else parse(text))
        except ValueError as error:
            raise _Unfit(text, str(error)) from None
    return values


def _require(texts: pa.Array, pattern: str, reason: str) -> None:
    text = _first_mismatch(texts, pattern)
    if text is not None:
        raise _Unfit(text, reason)


def _first_mismatch(texts: pa.Array, pattern: str) -> str | None:
    matches = pc.match_substring_regex(texts, pattern)
    if not matches.false_count:
        return None
    text: str = texts.filter(pc.invert(matches))[0].as_py()
    return text
