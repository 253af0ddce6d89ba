"""SQL that reproduces a row of the source exactly: its values, and the time zone it needs. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

from boreal.engines.mysql.tokens import quote_name

QUOTED = r"`(?:[^`]|``)*`|'(?:[^'\\]|\\.)*'"
"""A pattern for a quoted name or string in SHOW CREATE TABLE."""
_TOKEN = re.compile(rf"{QUOTED}|GENERATED ALWAYS AS \(|CHECK \(|[()]", re.DOTALL)
_TERM = re.compile(rf"{QUOTED}|from_unixtime\((?:[^(),']|\([^()']*\))*\)", re.DOTALL)
_OFFSETS = (
    *(f"{hours:+03d}:00" for hours in sorted(range(-12, 15), key=abs)),
    *("-09:30", "-03:30", "-02:30", "+03:30", "+04:30", "+05:30", "+05:45", "+06:30", "+08:45"),
    *("+09:30", "+10:30", "+12:45", "+13:45"),
)
"""The UTC offsets that are in use anywhere, with whole hours near UTC first."""
COMPUTES = re.compile(r"GENERATED ALWAYS|CHECK \(|PARTITION BY|[(,]\(")
"""A pattern for a generated column, check, partitioning or functional index in a CREATE TABLE."""


def value_expression(column: str, kind: str) -> str:
    """An expression that gives a column's exact value as SQL, in a session that is in UTC.

    For a JSON column, see `json_documents`.
    """
    name = quote_name(column)
    match kind:
        case "enum" | "set" | "bit":
            return f"CAST(IFNULL(CAST({name} AS UNSIGNED), 'NULL') AS BINARY)"
        case "float" | "double":  # only as JSON does every one get all the digits that it needs
            return _quoted(f"CAST({name} * 1e0 AS JSON)")
        case "timestamp":  # a local time is ambiguous when daylight saving time ends
            return _quoted(f"CONCAT({name}, IF(YEAR({name}), '+00:00', ''))")
        case _:
            return _quoted(name)


def _quoted(value: str) -> str:
    # QUOTE would read a binary string in the connection's character set. latin1 keeps every byte.
    return f"CAST(QUOTE(CONVERT(CAST({value} AS BINARY) USING latin1)) AS BINARY)"


def zone_expression(definition: str, timestamps: Collection[str]) -> str:
    """An expression for a UTC offset in which to insert a row; NULL for the server's time zone.

    A stored column such as `date(at)` has the value that it got in the zone of the session that
    wrote the row, and a check held in that zone. `definition` is from SHOW CREATE TABLE.
    """
    if not COMPUTES.search(definition):
        return "'+00:00'"  # other zones skip an hour, in which a TIMESTAMP within JSON may be
    names = {quote_name(name) for name in timestamps}

    def in_zone(expression: str, zone: str) -> str:
        def convert(term: re.Match[str]) -> str:
            is_local = term[0] in names or term[0].startswith("from_unixtime")
            return f"CONVERT_TZ({term[0]}, '+00:00', {zone})" if is_local else term[0]

        return _TERM.sub(convert, expression)

    affected = [each for each in _conditions(definition) if in_zone(each, "") != each]
    if not affected:
        return "NULL"
    condition = " AND ".join(affected)
    zones = {"@@global.time_zone": "NULL"} | {f"'{each}'": f"'{each}'" for each in _OFFSETS}
    cases = (f"WHEN {in_zone(condition, zone)} THEN {result}" for zone, result in zones.items())
    return f"CASE {' '.join(cases)} END"


def _conditions(definition: str) -> Iterator[str]:
    """Yield the SQL conditions that a table's stored columns and checks impose on a written row."""
    depth, column, opening = 0, "", None
    for token in _TOKEN.finditer(definition):
        if token[0].endswith("("):
            depth += 1
            opening = token if depth == 2 else opening
        elif token[0] == ")":
            depth -= 1
            if depth != 1 or opening is None or opening[0] == "(":
                continue
            expression = definition[opening.end() : token.start()]
            if definition.startswith(" STORED", token.end()):
                yield f"{column} <=> ({expression})"
            elif definition.startswith((",", "\n"), token.end()):  # unless it is NOT ENFORCED
                yield f"({expression}) IS NOT FALSE"
        elif depth == 1 and token[0].startswith("`"):
            column = token[0]


def index_parts(definition: str, index: str) -> list[str]:
    """List an index's columns and expressions as SQL, from the table's CREATE TABLE.

    The list ends before a multi-valued part, which cannot be compared with `=`.
    """
    text = definition.partition(f" KEY {quote_name(index)} (")[2]
    parts: list[str] = []
    depth = start = 0
    for token in _TOKEN.finditer(text):
        if token[0] == "(":
            start, depth = start if depth else token.start(), depth + 1
        elif token[0] == ")":
            depth, part = depth - 1, text[start : token.end()]
            if depth < 0 or part.endswith(" array)"):
                break
            if not depth and not text[:start].endswith("`"):  # else the length of a prefix
                parts.append(part)
        elif not depth:
            parts.append(token[0])
    return parts
