"""Generates DuckDB's SQL with sqlglot, only for syntax that keeps its meaning. Pure.

sqlglot translates as best it can. Here a kind of syntax node is refused unless it is listed, and
calls are left to `functions`.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, ClassVar, Final

from sqlglot import ErrorLevel, exp
from sqlglot.dialects.duckdb import DuckDB
from sqlglot.errors import SqlglotError
from sqlglot.generators.duckdb import DuckDBGenerator

from warehouse.query import constants, datetime_input, datetimes, functions, operators
from warehouse.query.errors import StatementError
from warehouse.query.parser import WORD
from warehouse.query.sql_types import Family, family_named

_MAX_SQL_CHARACTERS: Final = 4 << 20
"""The size limit of the generated SQL.

Some translations repeat an argument, so nesting multiplies the size.
"""


class Unrounded(exp.Expression):
    """A syntax node for a string like '1.5' in a comparison, which must not be rounded.

    DuckDB would round it to the other operand's type, so that `quantity > '1.5'` missed 2.
    """


class Converted(exp.Expression):
    """A syntax node with its own translation: its `to_sql` function builds DuckDB's SQL from the
    SQL of its operands.
    """

    arg_types: ClassVar[dict[str, bool]] = {"expressions": True, "to_sql": True}


_NODES: Final = frozenset(
    getattr(exp, name)
    for name in """
    Select Union Except Intersect Subquery With CTE From Join Lateral Where Group Having Qualify
    Order Ordered Limit LimitOptions Offset Fetch Distinct Values Rollup Cube GroupingSets Table
    TableAlias Unnest Alias Column Star Identifier Var Literal Null Boolean Placeholder Paren Tuple
    Interval DataType DataTypeParam Array
    And Or Not Is In Between Exists Any All EQ NEQ GT GTE LT LTE NullSafeEQ NullSafeNEQ Like ILike
    Escape SimilarTo RegexpLike RegexpILike Add Sub Mul Div Mod Neg Pow DPipe BitwiseAnd BitwiseOr
    BitwiseNot BitwiseLeftShift BitwiseRightShift Case If Cast TryCast AtTimeZone
    Anonymous Window WindowSpec Filter WithinGroup IgnoreNulls RespectNulls GroupConcat Extract
    Substring Trim StrPosition ApproxDistinct Count CurrentDate CurrentTimestamp
    Insert Update Delete Merge Whens When TruncateTable Create Drop Alter AlterRename RenameColumn
    Schema ColumnDef ColumnConstraint NotNullColumnConstraint DefaultColumnConstraint Properties
    TemporaryProperty
    """.split()
)
_TYPES: Final = frozenset(
    exp.DType[name]
    for name in """
    BOOLEAN SMALLINT INT BIGINT FLOAT DOUBLE DECIMAL CHAR NCHAR BPCHAR VARCHAR NVARCHAR TEXT DATE
    TIME TIMESTAMP TIMESTAMPTZ INTERVAL VARBINARY SUPER JSON UUID ARRAY
    """.split()
)
_FIXED_LENGTH_TYPES: Final = (exp.DType.CHAR, exp.DType.NCHAR)
_CHARACTER_TYPES: Final = (
    *_FIXED_LENGTH_TYPES,
    *(exp.DType.BPCHAR, exp.DType.VARCHAR, exp.DType.NVARCHAR, exp.DType.TEXT),
)
_TIME_TYPES: Final = (exp.DType.TIME, exp.DType.TIMESTAMP, exp.DType.TIMESTAMPTZ)


def check(tree: exp.Expr) -> None:
    """Raise StatementError if a node of the tree has no translation."""
    for node in tree.walk():
        _check(node)


def generate(tree: exp.Expr) -> str:
    """DuckDB's SQL for a checked tree, with every name quoted. Raises StatementError."""
    operators.parenthesize(tree)
    generator = _Generator(
        dialect=DuckDB(), identify=True, comments=False, unsupported_level=ErrorLevel.RAISE
    )
    try:
        sql = generator.generate(tree, copy=False)
    except SqlglotError as error:
        raise StatementError(f"not supported: {error}") from None
    if "\0" in sql:
        raise StatementError("a statement cannot contain the character NUL")
    return sql


def _check(node: exp.Expr) -> None:
    is_known = type(node) in _NODES or isinstance(node, Unrounded)
    if isinstance(node, exp.DataType):
        has_precision = node.expressions and node.this in _TIME_TYPES
        is_known = is_known and node.this in _TYPES and not has_precision
    elif isinstance(node, exp.Var):  # it is generated without quotes
        is_known = bool(WORD.fullmatch(node.name))
    elif isinstance(node, exp.Alias):  # the tokenizer takes `5 #3` for an alias
        is_known = not node.alias.startswith("#") or node.args["alias"].quoted
    elif isinstance(node, exp.LimitOptions):
        is_known = not (node.args.get("with_ties") or node.args.get("percent"))
    elif isinstance(node, exp.Anonymous) and node.name.lower() == "generate_series":
        is_known = isinstance(node.parent, exp.Table | exp.Unnest | exp.Anonymous)  # else a list
    elif node == exp.column("current_role", quoted=False):  # DuckDB would answer with its own
        raise StatementError("there are no database roles; ask STS's GetCallerIdentity who you are")
    if not is_known:
        shown = node.sql("redshift", unsupported_level=ErrorLevel.IGNORE)[:80]
        raise StatementError(f"not supported: {shown} ({type(node).__name__})")


def _call(generator: DuckDBGenerator, name: str, *arguments: exp.Expr | None) -> str:
    texts = [generator.sql(each) for each in arguments if each is not None]
    return _bounded(functions.call(name, texts))


def _bounded(sql: str) -> str:
    if len(sql) > _MAX_SQL_CHARACTERS:
        raise StatementError("the statement is nested too deeply")
    return sql


def _unrounded(generator: DuckDBGenerator, node: Unrounded) -> str:
    operands = node.parent.args if node.parent else {}
    other = operands["expression" if node.arg_key == "this" else "this"]
    text = generator.sql(node.this)
    value = f"cast_to_type({text}, {generator.sql(other)})"
    return _bounded(
        f"CASE WHEN CAST(CAST({value} AS VARCHAR) AS DOUBLE) = CAST({text} AS DOUBLE) THEN {value} "
        f"ELSE error({text} || ' would be rounded for the comparison; cast it to DECIMAL') END"
    )


def _literal(generator: DuckDBGenerator, node: exp.Literal) -> str:
    return generator.literal_sql(node) if node.is_string else constants.to_sql(node)


def _predicate(generator: DuckDBGenerator, node: exp.Expr) -> str:
    sql = operators.on_rows(node, generator.sql)
    return _bounded(sql or getattr(generator, f"{node.key}_sql")(node))


def _regexp_like(generator: DuckDBGenerator, node: exp.RegexpLike | exp.RegexpILike) -> str:
    """Generate a regular expression match in which a dot also matches a newline."""
    options = "is" if isinstance(node, exp.RegexpILike) else "s"
    subject, pattern = generator.sql(node.this), generator.sql(node.expression)
    return f"regexp_matches({subject}, {pattern}, '{options}')"


def _trim(generator: DuckDBGenerator, node: exp.Trim) -> str:
    name = {"LEADING": "ltrim", "TRAILING": "rtrim"}.get(node.text("position").upper(), "btrim")
    return _call(generator, name, node.this, node.expression)


def _anonymous(generator: DuckDBGenerator, node: exp.Anonymous) -> str:
    return _call(generator, node.name.lower(), *node.expressions)


def _substring(generator: DuckDBGenerator, node: exp.Substring) -> str:
    if node.args.get("start") and node.args["start"].is_string and not node.args.get("length"):
        raise StatementError("SUBSTRING takes no pattern; use REGEXP_SUBSTR")
    return _call(generator, "substring", node.this, node.args.get("start"), node.args.get("length"))


def _nulls(generator: DuckDBGenerator, node: exp.IgnoreNulls | exp.RespectNulls) -> str:
    """Generate IGNORE NULLS or RESPECT NULLS, which DuckDB wants inside the call's parentheses."""
    words = "IGNORE NULLS" if isinstance(node, exp.IgnoreNulls) else "RESPECT NULLS"
    if isinstance(node.parent, exp.Anonymous):
        return f"{generator.sql(node.this)} {words}"
    return f"{generator.sql(node.this).removesuffix(')')} {words})"


def _data_type(generator: DuckDBGenerator, node: exp.DataType) -> str:
    if node.this is exp.DType.DECIMAL and not node.expressions:
        return "DECIMAL(18, 0)"
    if node.this in _CHARACTER_TYPES:
        return "VARCHAR"
    return "JSON" if node.this is exp.DType.SUPER else generator.datatype_sql(node)


def _cast(generator: DuckDBGenerator, node: exp.Cast) -> str:
    """Generate a cast. One to a string type with a length truncates the value: a VARCHAR to the
    whole characters that fit in so many bytes.
    """
    keyword = "TRY_CAST" if isinstance(node, exp.TryCast) else "CAST"
    sql = f"{keyword}({generator.sql(node.this)} AS {generator.sql(node.to)})"
    if node.to.this is exp.DType.DECIMAL:
        return f"(+{sql})"  # so that `implicit_casts` can tell it from DuckDB's own casts
    if node.to.this in _CHARACTER_TYPES and isinstance(node.this, exp.Column) and node.this.table:
        sql = (  # it may be `column.key` of a SUPER value, whose strings lose their quotes
            f"CASE WHEN typeof({generator.sql(node.this)}) = 'JSON' "
            f"THEN json_extract_string({sql}, '$') ELSE {sql} END"
        )
    default = "1" if node.to.this in _FIXED_LENGTH_TYPES else ""
    length = node.to.expressions[0].name if node.to.expressions else default
    is_limited = node.to.this in _CHARACTER_TYPES and length.isdecimal()
    if is_limited and family_named(node.to.this.name) is Family.TEXT:
        sql = f"decode(array_slice(encode({sql}), 1, {length}), 'ignore')"
    # A view's types are inferred from this SQL, in which `left` stands for a string.
    return f"left({sql}, {length})" if is_limited else sql


def _like(generator: DuckDBGenerator, node: exp.Like | exp.ILike) -> str:
    """Generate LIKE or ILIKE with the backslash as escape: Redshift's default, but not DuckDB's."""
    pattern = node.expression
    operator = ("NOT " if node.args.get("negate") else "") + node.key.upper()
    sql = f"{generator.sql(node.this)} {operator} {generator.sql(pattern)}"
    is_plain = pattern.is_string and "\\" not in pattern.name
    return sql if is_plain or isinstance(node.parent, exp.Escape) else f"({sql} ESCAPE '\\')"


def _similar_to(generator: DuckDBGenerator, node: exp.SimilarTo) -> str:
    """Generate SIMILAR TO as a regular expression match, since DuckDB does not read SQL's
    pattern.
    """
    if not node.expression.is_string or isinstance(node.parent, exp.Escape):
        raise StatementError("SIMILAR TO is supported with a string constant and without ESCAPE")
    special = {"%": ".*", "_": ".", ".": r"\.", "^": r"\^", "$": r"\$"}
    pieces = re.findall(r"\\.|\[\^?\]?(?:\[:\w+:\]|[^\]])*\]|.", node.expression.name, re.DOTALL)
    pattern = exp.Literal.string("(?s)" + "".join(special.get(x, x) for x in pieces))
    return f"regexp_full_match({generator.sql(node.this)}, {generator.sql(pattern)})"


def _interval(generator: DuckDBGenerator, node: exp.Interval) -> str:
    """Generate an interval as the cast of a string, so that DuckDB keeps a fraction like '1.5
    hours'.
    """
    if not isinstance(node.this, exp.Literal):
        raise StatementError("INTERVAL takes a constant; multiply it, or use DATEADD")
    text = exp.Literal.string(f"{node.name} {node.text('unit')}".strip())
    return datetime_input.from_text(generator.sql(text), "INTERVAL")


def _within_group(generator: DuckDBGenerator, node: exp.WithinGroup) -> str:
    """Generate WITHIN GROUP. A percentile over a window becomes DuckDB's `quantile` function."""
    call, keys = node.this, node.expression.expressions
    name = call.name.lower()
    is_percentile = name in ("percentile_cont", "percentile_disc") and len(call.expressions) == 1
    if is_percentile and isinstance(node.parent, exp.Window) and node.arg_key == "this":
        if len(keys) != 1 or keys[0].args.get("desc"):
            raise StatementError(f"{name} with OVER is supported with one ascending sort key")
        return _call(
            generator, name.replace("percentile", "quantile"), keys[0].this, *call.expressions
        )
    return f"{generator.sql(call)} WITHIN GROUP ({generator.sql(node.expression)})"


_OVERRIDES: Final[dict[type[exp.Expr], Callable[..., str]]] = {
    **dict.fromkeys(operators.ON_ROWS, _predicate),
    Converted: lambda generator, node: _bounded(
        node.args["to_sql"](*map(generator.sql, node.expressions))
    ),
    exp.Anonymous: _anonymous,
    exp.AtTimeZone: lambda generator, node: _bounded(
        datetimes.at_time_zone(generator.sql(node.this), generator.sql(node, "zone"))
    ),
    exp.Cast: _cast,
    exp.CurrentTimestamp: lambda _, node: (
        "CAST(now() AS TIMESTAMP)" if node.args.get("sysdate") else "now()"
    ),
    exp.DataType: _data_type,
    exp.Div: lambda generator, node: generator.binary(node, "/"),  # see `integer_division`
    exp.Extract: lambda generator, node: datetimes.extract(
        node.this.name, generator.sql(node.expression)
    ),
    exp.IgnoreNulls: _nulls,
    exp.ILike: _like,
    exp.Interval: _interval,
    exp.Like: _like,
    exp.Literal: _literal,
    exp.Not: lambda generator, node: f"(NOT {generator.sql(node.this)})",
    exp.RegexpILike: _regexp_like,
    exp.RegexpLike: _regexp_like,
    exp.RespectNulls: _nulls,
    exp.SimilarTo: _similar_to,
    exp.Substring: _substring,
    exp.Trim: _trim,
    exp.TryCast: _cast,
    Unrounded: _unrounded,
    exp.WithinGroup: _within_group,
}


class _Generator(DuckDBGenerator):
    TRANSFORMS: ClassVar[dict[Any, Any]] = {**DuckDBGenerator.TRANSFORMS, **_OVERRIDES}
