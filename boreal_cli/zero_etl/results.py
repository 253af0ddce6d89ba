"""A statement's result as a table, CSV or JSON. Pure; each takes the rows as they arrive."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Final

from rich.cells import cell_len

from boreal.client.warehouse import Column, Row, Value
from boreal.operations.printable import on_one_line

Layout = Callable[[Sequence[Column], Iterable[Row]], Iterator[str]]
"""An output format: a function that yields the lines of a result, without line ends."""

_MEASURED_ROWS: Final = 1000
"""How many of the first rows determine the widths of a table's columns."""
_WIDEST_PADDING: Final = 80
_NUMBERS: Final = frozenset({"int2", "int4", "int8", "numeric", "float4", "float8"})
_NEEDS_QUOTES: Final = re.compile(r'[",\r\n]|\A(?:\\\.)?\Z')
"""The pattern of CSV values that need quotes, as in PostgreSQL's COPY. It includes a backslash
followed by a dot, which alone on a line would end the data.
"""


def as_table(columns: Sequence[Column], rows: Iterable[Row]) -> Iterator[str]:
    """Format a result as a table. No value is cut off, and control characters are escaped."""
    if not columns:
        return
    names = [on_one_line(column.name) for column in columns]
    texts = (["NULL" if v is None else on_one_line(_text(v)) for v in row] for row in rows)
    first = list(islice(texts, _MEASURED_ROWS))
    widths = [
        min(max(map(cell_len, each)), _WIDEST_PADDING) for each in zip(names, *first, strict=True)
    ]
    for row in chain([names, ["-" * width for width in widths]], first, texts):
        yield "  ".join(map(_padded, row, widths, columns, strict=False)).rstrip()


def as_csv(columns: Sequence[Column], rows: Iterable[Row]) -> Iterator[str]:
    """Format a result as PostgreSQL's CSV: NULL is an empty field, the empty string is quoted."""
    if columns:
        for row in chain([tuple(column.name for column in columns)], rows):
            yield ",".join(map(_field, row))


def as_json(columns: Sequence[Column], rows: Iterable[Row]) -> Iterator[str]:
    """Format a result as one JSON object, in ASCII. Rows are lists, as column names can repeat."""
    described = [{"name": column.name, "type": column.type_name} for column in columns]
    yield f'{{"columns": {json.dumps(described)},'
    pending = ' "rows": ['
    for number, row in enumerate(rows):
        yield pending + ("," if number else "")
        pending = "  " + json.dumps([_json_value(value) for value in row])
    yield pending + "]}"


def _padded(text: str, width: int, column: Column) -> str:
    blanks = " " * (width - cell_len(text))
    return blanks + text if column.type_name in _NUMBERS else text + blanks


def _field(value: Value) -> str:
    if value is None:
        return ""
    text = _text(value)
    return '"' + text.replace('"', '""') + '"' if _NEEDS_QUOTES.search(text) else text


def _json_value(value: Value) -> Value:
    is_text = isinstance(value, bytes) or (isinstance(value, float) and not math.isfinite(value))
    return _text(value) if is_text else value


def _text(value: Value) -> str:
    if isinstance(value, bytes):
        return f"\\x{value.hex()}"
    # JSON spells booleans, NaN and the infinities as SQL does.
    return value if isinstance(value, str) else json.dumps(value)
