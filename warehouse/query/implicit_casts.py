"""Finds the casts that DuckDB adds by itself, and that would round a decimal or misread a date.

Where values of several decimal types become one column, as in CASE, UNION or IN (SELECT), and 38
digits cannot hold all of those types, DuckDB gives up decimal places. Every sum has 38 digits, and
so has a replicated `numeric` without a precision. Only the bound plan shows these casts.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from duckdb import DuckDBPyConnection

from boreal.engines.quoting import standard_literal
from warehouse.query import datetime_input
from warehouse.query.errors import ROUNDED_BY_RECURSION, StatementError
from warehouse.query.sql_types import TEMPORAL, family_named
from warehouse.replica.types import MAX_DIGITS

_ASSIGNMENTS: Final = ("LOGICAL_INSERT", "LOGICAL_UPDATE", "LOGICAL_MERGE_INTO")
_SET_OPERATIONS: Final = (
    "LOGICAL_UNION",
    "LOGICAL_EXCEPT",
    "LOGICAL_INTERSECT",
    "LOGICAL_RECURSIVE_CTE",
)
_QUOTED_OR_PARAMETER: Final = re.compile(r"""'[^']*'|"[^"]*"|\$(\w+)""")

_Node = dict[str, Any]


def check(cursor: DuckDBPyConnection, sql: str, values: Mapping[str, str]) -> None:
    """Raise StatementError if DuckDB's implicit casts would round a decimal or misread a date.

    A statement that cannot be bound passes, because running it reports the reason.
    """

    def inlined(found: re.Match[str]) -> str:
        value = values.get(found[1])
        return found[0] if value is None else standard_literal(value)

    [(plan,)] = cursor.execute(
        "SELECT json_serialize_plan(?, optimize := false)", [_QUOTED_OR_PARAMETER.sub(inlined, sql)]
    ).fetchall()
    if "OPERATOR_CAST" not in plan:
        return
    try:
        casts = list(_implicit_casts(json.loads(plan, object_hook=_checked), is_implicit=True))
    except RecursionError:
        raise StatementError("the statement is nested too deeply") from None
    for cast in casts:
        source, target = _digits(cast["arguments"][0]), _digits(cast["return_type"])
        if not source or not target or target[0] != MAX_DIGITS:
            continue
        lost = source[1] - target[1]
        if lost > 0 and not _ends_in_zeros(cast["children"][0], lost):
            raise StatementError(
                f"a value with {source[1]} decimal places would be rounded to {target[1]}, because "
                f"CASE, COALESCE, UNION, IN or the like combines it with a DECIMAL({MAX_DIGITS}, "
                f"{target[1]}); cast that one to DECIMAL({MAX_DIGITS}, {source[1]})"
            )


def _is_cast(node: _Node) -> bool:
    """Whether a plan node is a bound cast. A plan also has the unbound defaults of columns."""
    return node.get("type") == "OPERATOR_CAST" and "return_type" in node


def _checked(node: _Node) -> _Node:
    _check_time(node)
    if node.get("type") == "LOGICAL_RECURSIVE_CTE":
        for cast in filter(_is_cast, node["children"][1].get("expressions", ())):
            source, target = _digits(cast["arguments"][0]), _digits(cast["return_type"])
            if source and target and source[1] > target[1]:
                raise StatementError(ROUNDED_BY_RECURSION)
    return node


def _check_time(node: _Node) -> None:
    """Refuse the cast of a string constant to a date or time that DuckDB may misread."""
    if _is_cast(node):
        family = family_named(node["return_type"]["id"])
        text = node["children"][0].get("value", {}).get("value")
        is_read = family in TEMPORAL and isinstance(text, str)
        if is_read and not datetime_input.is_plain(text.strip(), family.name):
            raise StatementError(f'"{text[:60]}"{datetime_input.refusal(family.name)}')


def _implicit_casts(node: object, *, is_implicit: bool) -> Iterator[_Node]:
    """Yield the casts that DuckDB has added to a plan.

    Assignments to a table's column are left out, and so are the user's casts, which `dialect` marks
    with a unary +.
    """
    if isinstance(node, dict):
        if _is_cast(node) and is_implicit:
            yield node
        if "expression_class" in node:
            is_plus = node.get("qname", {}).get("path", ())[-1:] == ["+"]
            is_implicit = not (is_plus and len(node["children"]) == 1)
        elif node.get("type") in _ASSIGNMENTS:
            is_implicit = False
        elif node.get("type") in _SET_OPERATIONS or "conditions" in node:  # a join has those
            is_implicit = True
        node = list(node.values())
    if isinstance(node, list):
        for child in node:
            yield from _implicit_casts(child, is_implicit=is_implicit)


def _digits(kind: _Node) -> tuple[int, int] | None:
    """The precision and scale of a decimal type, or of an array's elements."""
    info = kind.get("type_info") or {}
    if kind["id"] == "LIST":
        return _digits(info["child_type"])
    return (info["width"], info["scale"]) if kind["id"] == "DECIMAL" else None


def _ends_in_zeros(operand: _Node, zeros: int) -> bool:
    """Whether the operand is a decimal constant whose last `zeros` digits are 0, such as 0.00."""
    unscaled = operand.get("value", {}).get("value")
    return isinstance(unscaled, int) and unscaled % 10**zeros == 0
