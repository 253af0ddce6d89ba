"""Operators that differ in DuckDB: in their precedence, or on rows, bits or arrays. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from sqlglot import exp

from warehouse.query.errors import StatementError, failing

_ORDERINGS: Final[dict[type[exp.Expr], str]] = {
    exp.LT: "<",
    exp.LTE: "<=",
    exp.GT: ">",
    exp.GTE: ">=",
}
COMPARISONS: Final[tuple[type[exp.Expr], ...]] = (
    exp.EQ,
    exp.NEQ,
    exp.NullSafeEQ,
    exp.NullSafeNEQ,
    *_ORDERINGS,
)
ON_ROWS: Final[tuple[type[exp.Expr], ...]] = (exp.EQ, exp.NEQ, exp.In, exp.Is, *_ORDERINGS)
"""The operators that must be rewritten for row operands.

DuckDB takes a row for a struct, in which NULL is a value like any other.
"""
_OPERATORS: Final = (exp.Binary, exp.Neg, exp.BitwiseNot, exp.Not, exp.In, exp.Between)
_CHAINS: Final[tuple[set[type], ...]] = ({exp.And}, {exp.Or}, {exp.Add, exp.Sub}, {exp.DPipe})
"""The groups of operators that are left-associative in DuckDB too, and need no parentheses in a
chain. Parentheses would make a long chain too deep for DuckDB.
"""
_SHIFT_COUNT: Final = (
    "the count of a shift must be from 0 to 31, or to 63 for a BIGINT; cast the value to BIGINT"
)


def parenthesize(tree: exp.Expr) -> None:
    """Put nested operators in parentheses, so that DuckDB's precedence decides nothing."""
    for node in list(tree.find_all(*_OPERATORS)):
        parent = node.parent
        is_chain = node.arg_key == "this" and any({type(node), type(parent)} <= x for x in _CHAINS)
        if isinstance(parent, _OPERATORS) and not is_chain and not isinstance(parent, exp.Escape):
            parentheses = exp.Paren()
            node.replace(parentheses)
            parentheses.set("this", node)


def on_rows(node: exp.Expr, sql_of: Callable[[exp.Expr], str]) -> str | None:
    """SQL that applies a comparison, IN or IS NULL to row values column by column; None unless the
    node's operands are rows.
    """
    if not isinstance(node.this.unnest(), exp.Tuple):
        return None
    operands = [node.this, *(node.expressions or filter(None, [node.expression]))]
    rows = [each.unnest() for each in operands if isinstance(each.unnest(), exp.Tuple)]
    is_null_test = isinstance(node, exp.Is) and isinstance(node.expression, exp.Null)
    if not is_null_test and len(rows) < max(len(operands), 2):
        return None
    left, *others = ([f"({sql_of(each)})" for each in row.expressions] for row in rows)
    if not left or any(len(each) != len(left) for each in others):
        raise StatementError("rows that are compared need the same number of columns")
    if is_null_test:
        test = "IS NOT NULL" if node.args.get("negate") else "IS NULL"
        return "(" + " AND ".join(f"{each} {test}" for each in left) + ")"
    if operator := _ORDERINGS.get(type(node)):
        sql = f"({left[-1]} {operator} {others[0][-1]})"
        for one, other in zip(left[-2::-1], others[0][-2::-1], strict=True):
            sql = f"CASE WHEN {one} = {other} THEN {sql} ELSE {one} {operator} {other} END"
        return sql
    equal = " OR ".join(
        " AND ".join(map("{} = {}".format, left, each, strict=False)) for each in others
    )
    return f"(NOT ({equal}))" if isinstance(node, exp.NEQ) else f"({equal})"


def shift(is_left: bool, value: str, count: str) -> str:
    """SQL for << or >> that has the value's type, and fails where PostgreSQL's bits would wrap.

    PostgreSQL leaves a count outside the type's width to the processor, which takes its lowest
    bits. It shifts a SMALLINT as an INTEGER. DuckDB would take the wider type of the two operands.
    """
    value, count = f"({value})", f"({count})"
    largest = f"CASE WHEN typeof({value}) IN ('BIGINT', 'HUGEINT') THEN 63 ELSE 31 END"
    refusal = failing(_SHIFT_COUNT, f"CAST({count} AS VARCHAR) || CAST({value} AS VARCHAR)")
    checked = (
        f"CASE WHEN {count} BETWEEN 0 AND {largest} THEN {count} | CAST(0 AS HUGEINT) "
        f"ELSE CAST({refusal} AS HUGEINT) END"
    )
    shifted = f"{value} * (1 << {checked})" if is_left else f"{value} >> {checked}"
    # The | refuses other types than integers, and tells `inference` the type of a view's column.
    return f"(cast_to_type({shifted}, {value}) | 0)"


def concatenation(has_null: bool, *operands: str) -> str:
    """SQL for || of values that may be arrays, of which PostgreSQL skips those that are NULL.

    `has_null`: the constant NULL is a further operand.
    """
    values = [f"({each})" for each in operands]
    joined, skipping = " || ".join(values), f"concat({', '.join(values)})"
    has_value = " OR ".join(f"{each} IS NOT NULL" for each in values)
    condition = f"typeof({skipping}) <> 'VARCHAR' AND ({has_value})"
    if has_null:
        return f"CASE WHEN {condition} THEN {skipping} END"
    # The cast is for binary strings, of which concat makes text.
    return f"coalesce({joined}, CASE WHEN {condition} THEN cast_to_type({skipping}, {joined}) END)"
