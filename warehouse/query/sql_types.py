"""The types of Redshift's expressions, as far as they decide a translation. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from enum import IntEnum, auto
from typing import Final

from sqlglot import exp


class Family(IntEnum):
    """A group of similar SQL types. Combining two numbers or two dates gives the later family."""

    NULL = auto()
    LITERAL = auto()
    """A string constant or a parameter, which takes its type from its context."""
    TEXT = auto()
    CHAR = auto()
    """Blank-padded text, which DuckDB stores without its trailing blanks."""
    INTEGER = auto()
    DECIMAL = auto()
    QUOTIENT = auto()
    """A decimal that DuckDB has as a DOUBLE, because it comes from a division."""
    REAL = auto()
    DOUBLE = auto()
    INTERVAL = auto()
    TIME = auto()
    DATE = auto()
    TIMESTAMP = auto()
    TIMESTAMPTZ = auto()
    OTHER = auto()
    """Any other type, or an unknown one."""


STRINGS: Final = frozenset({Family.LITERAL, Family.TEXT, Family.CHAR})
EXACT: Final = frozenset({Family.INTEGER, Family.DECIMAL, Family.QUOTIENT})
FLOATS: Final = frozenset({Family.REAL, Family.DOUBLE})
DATES: Final = frozenset({Family.DATE, Family.TIMESTAMP, Family.TIMESTAMPTZ})
TEMPORAL: Final = DATES | {Family.TIME, Family.INTERVAL}


@dataclass(frozen=True, slots=True)
class SqlType:
    """The type of a column or an expression."""

    family: Family = Family.OTHER
    length: int = 0
    """The length that a CHAR is padded to; 0 if it differs between values."""
    max_bytes: int = 0
    """The declared size of a VARCHAR, which a column enforces; 0 if it has none."""
    places: int | None = None
    """The decimal places that ROUND or TRUNC has given a decimal."""
    is_mixed: bool = False
    """Whether a CHAR mixes strings of different lengths, so that a value's padding is unknown."""
    constants: frozenset[str] = frozenset()
    """The text of a LITERAL, or the string constants that a CHAR is combined with."""
    other_length: int = 0
    """The length to which a CHAR pads those of its values that are not among `constants`."""
    is_ratio: bool = False
    """Whether a QUOTIENT comes from divisions, and not from a function such as STDDEV."""
    formula_of: int | None = None
    """The index of the result column whose quotient this hidden column holds as an exact formula;
    None for other columns.
    """
    may_be_array: bool = False
    """Whether a TEXT is a concatenation of values of no known type, and so possibly an array."""


def _by_word(words: dict[Family, str]) -> dict[str, Family]:
    return {word: family for family, text in words.items() for word in text.split()}


_NAMED: Final = {
    **{family.name: family for family in (*TEMPORAL, Family.DECIMAL, Family.DOUBLE)},
    **_by_word(
        {
            Family.TEXT: "VARCHAR NVARCHAR TEXT",
            Family.CHAR: "CHAR NCHAR BPCHAR",
            Family.INTEGER: "TINYINT SMALLINT INT INTEGER BIGINT HUGEINT",
            Family.REAL: "FLOAT",
        }
    ),
    "TIMESTAMP WITH TIME ZONE": Family.TIMESTAMPTZ,
}
_RESULTS: Final = _by_word(
    {
        Family.TEXT: """btrim chr groupconcat json_extract_path_text left lower lpad
            ltrim md5 regexp_replace regexp_substr repeat replace reverse right rpad rtrim
            split_part substr substring to_char translate trim upper concat_ws hex listagg
            json_extract_array_element_text json_extract_string replicate sha1 strftime""",
        Family.INTEGER: """ascii bitwiseand bitwiseleftshift bitwisenot bitwiseor bitwiserightshift
            char_length charindex count date_diff datediff dense_rank extract len length ntile
            octet_length rank regexp_count row_number strpos strposition""",
        Family.DOUBLE: """acos asin atan atan2 cbrt cos cot cume_dist date_part datepart degrees
            corr covar_pop covar_samp percent_rank pi radians random sin tan""",
        Family.INTERVAL: "interval",
        Family.DATE: "currentdate date last_day to_date",
        Family.TIMESTAMP: "add_months convert_timezone date_add dateadd getdate",
        Family.TIMESTAMPTZ: "currenttimestamp now to_timestamp",
        Family.NULL: "null",
        Family.LITERAL: "placeholder unrounded",
    }
)
"""The type family of each function's or operator's result, by its `operation` name."""
_LIKE_FIRST_ARGUMENT: Final = frozenset(
    "abs any_value first_value last_value max min nth_value nullif".split()
)
_ROUNDING: Final = frozenset("ceil ceiling floor round sign trunc".split())
_RATIONAL: Final = frozenset("add div mod mul sub sum".split())
_STATISTICS: Final = frozenset("stddev stddev_pop stddev_samp var_pop var_samp variance".split())
INEXACT: Final = frozenset("exp ln log pow power sqrt".split())
"""The functions that DuckDB computes with doubles, even for decimal arguments."""
_TRANSPARENT: Final = (
    *(exp.Alias, exp.Paren, exp.Neg, exp.Window, exp.Filter, exp.WithinGroup),
    *(exp.IgnoreNulls, exp.RespectNulls),
)
ARITHMETIC: Final = (exp.Add, exp.Sub, exp.Mul, exp.Div, exp.Mod)
_DEFAULT_VARCHAR_BYTES: Final = 256
_MAX_VARCHAR_BYTES: Final = 65535
UNTYPED: Final = "untyped"
"""The `meta` key that marks a cast which `parameters` added to a string.

A float operand overrides its type.
"""


def family_named(name: str) -> Family:
    """The family of a type, by DuckDB's or sqlglot's name."""
    return Family.OTHER if name.endswith("]") else _NAMED.get(name.partition("(")[0], Family.OTHER)


def operation(node: exp.Expr) -> str:
    """The name of the function that a node calls, or else sqlglot's name of the node."""
    return node.name.lower() if isinstance(node, exp.Anonymous) else node.key


def alternatives(node: exp.Expr) -> list[exp.Expr]:
    """Return the operands among which a node such as CASE chooses its result.

    The first decides a string's type.
    """
    arguments = node.expressions
    match operation(node):
        case "case" if isinstance(node, exp.Case):
            results = [node.args.get("default"), *(each.args["true"] for each in node.args["ifs"])]
            return list(filter(None, results))
        case "coalesce" | "nvl" | "isnull" | "greatest" | "least" | "distinct":
            return arguments[:]
        case "nvl2":
            return arguments[1:]
        case "lag" | "lead":
            return arguments[::2]
        case "decode":
            return arguments[2::2] + ([] if len(arguments) % 2 else arguments[-1:])
    return []


def common(types: Iterable[SqlType]) -> SqlType:
    """Return the common type of values that form one column (select_common_type,
    parse_coerce.c).
    """
    given = [each for each in types if each.family is not Family.NULL]
    families = [each.family for each in given if each.family is not Family.LITERAL]
    if not families:
        return SqlType(Family.TEXT if given else Family.NULL)
    if len(set(given)) == 1:
        return given[0]
    fractions = {each for each in given if each.family is not Family.INTEGER}
    if len(fractions) == 1 and (only := fractions.pop()).places is not None:
        return only
    family = families[0] if STRINGS.issuperset(families) else max(families)
    is_ratio = family is Family.QUOTIENT and any(each.is_ratio for each in given)
    if family is Family.CHAR:
        return _common_char(given)
    return SqlType(family, is_ratio=is_ratio, may_be_array=any(x.may_be_array for x in given))


def _common_char(types: list[SqlType]) -> SqlType:
    lengths = {x.length or x.other_length for x in types if x.family is not Family.LITERAL}
    if len(lengths) == 1 and all(each.length or each.constants for each in types):
        constants = frozenset(text for each in types for text in each.constants)
        return SqlType(Family.CHAR, constants=constants, other_length=lengths.pop())
    return SqlType(Family.CHAR, is_mixed=any(lengths) or any(each.is_mixed for each in types))


def derive(node: exp.Expr, type_of: Callable[[exp.Expr], SqlType]) -> SqlType:
    """Derive the type of an expression, other than a column or a query, from its operands'
    types.
    """
    if operation(node) in ("dpipe", "concat"):
        given = [x for x in map(type_of, node.iter_expressions()) if x.family is not Family.NULL]
        is_unknown = all(each.may_be_array or each.family is Family.OTHER for each in given)
        return SqlType(Family.TEXT, may_be_array=bool(given) and is_unknown)
    kind = _derive(node, type_of)
    if kind.family is Family.QUOTIENT and operation(node) in {*_ROUNDING, *_RATIONAL}:
        operands = [x for x in map(type_of, node.iter_expressions()) if x.family is Family.QUOTIENT]
        return replace(kind, is_ratio=all(each.is_ratio for each in operands))
    return kind


def _derive(node: exp.Expr, type_of: Callable[[exp.Expr], SqlType]) -> SqlType:
    if isinstance(node, _TRANSPARENT):
        return _ordered_set(node, type_of) or type_of(node.this)
    if isinstance(node, exp.Cast):
        return declared(node.to)
    if results := alternatives(node):
        return common(map(type_of, results))
    if operation(node) in _LIKE_FIRST_ARGUMENT and node.expressions:
        return common([type_of(node.expressions[0])])
    if operation(node) in _ROUNDING and node.expressions:
        return _rounded(node, type_of(node.expressions[0]).family)
    return _string(node) or SqlType(_RESULTS.get(operation(node)) or _computed(node, type_of))


def as_char(length: int, sql: str) -> str:
    """Return SQL that trims a CHAR, and that records its length for a view's type inference.

    The length is in a call that users cannot write.
    """
    return f"rtrim({sql}, format(' ', {length}))"


def _string(node: exp.Expr) -> SqlType | None:
    """Return the type of a string constant without trailing blanks, or of a CHAR in a view; else
    None.
    """
    if node.is_string and not node.name.endswith(" "):
        return SqlType(Family.LITERAL, constants=frozenset([node.name]))
    match operation(node), node.expressions:
        case "rtrim", [_, exp.Anonymous(name="format", expressions=[_, length])] if length.is_int:
            return SqlType(Family.CHAR, int(length.name[:6]))
    return None


def _rounded(call: exp.Expr, family: Family) -> SqlType:
    if family is Family.INTEGER and operation(call) in ("ceil", "ceiling", "floor"):
        return SqlType(Family.DOUBLE)
    places = call.expressions[1] if len(call.expressions) > 1 else exp.Literal.number(0)
    is_known = isinstance(places, exp.Literal) and places.name.isdecimal() and len(places.name) < 3
    if is_known and family in (Family.DECIMAL, Family.QUOTIENT):
        return SqlType(family, places=int(places.name))
    return SqlType(Family.OTHER if family in STRINGS else family)


def _ordered_set(node: exp.Expr, type_of: Callable[[exp.Expr], SqlType]) -> SqlType | None:
    """The type of an aggregate that returns its sort key, or interpolates it."""
    if not isinstance(node, exp.WithinGroup) or not (key := node.find(exp.Ordered)):
        return None
    if operation(node.this) == "percentile_cont":
        return SqlType(_fractional(type_of(key.this).family))
    return type_of(key.this) if operation(node.this) in ("percentile_disc", "mode") else None


def _fractional(family: Family) -> Family:
    """The family of a statistic that DuckDB computes as a DOUBLE."""
    if family in EXACT:
        return Family.QUOTIENT
    return Family.DOUBLE if family in FLOATS else Family.OTHER


def declared(node: exp.DataType) -> SqlType:
    """The type that a cast names."""
    family = family_named(node.this.name)
    default = "0" if node.this is exp.DType.BPCHAR else "1"
    length = node.expressions[0].name if node.expressions else default
    size = int(length) if length.isdecimal() and len(length) < 6 else 0
    if family is Family.TEXT and node.expressions:
        return SqlType(family, max_bytes=size or _MAX_VARCHAR_BYTES)
    return SqlType(family, size if family is Family.CHAR else 0)


def of_column(node: exp.DataType) -> SqlType:
    """The type of a column that is defined with `node`, in which a VARCHAR always has a size."""
    kind = declared(node)
    is_unsized = kind.family is Family.TEXT and not kind.max_bytes
    return replace(kind, max_bytes=_DEFAULT_VARCHAR_BYTES) if is_unsized else kind


def _computed(node: exp.Expr, type_of: Callable[[exp.Expr], SqlType]) -> Family:
    if isinstance(node, exp.Literal):
        number = Family.INTEGER if node.name.isdecimal() else Family.DECIMAL
        return Family.LITERAL if node.is_string else number
    if not isinstance(node, (*ARITHMETIC, exp.Pow, exp.AtTimeZone, exp.Anonymous)):
        return Family.OTHER
    name = operation(node)
    families = [type_of(each).family for each in node.iter_expressions()] or [Family.OTHER]
    widest = max(families)
    if isinstance(node, ARITHMETIC) or name == "mod":
        is_float = widest in FLOATS and any(UNTYPED in x.meta for x in node.iter_expressions())
        return widest if is_float else _arithmetic(name, families[0], families[-1])
    if name in INEXACT:
        return Family.QUOTIENT if widest in (Family.DECIMAL, Family.QUOTIENT) else Family.DOUBLE
    if name in _STATISTICS:
        return _fractional(widest)
    return {
        "median": widest if widest in (Family.DECIMAL, Family.REAL) else _fractional(widest),
        "sum": Family.DOUBLE if widest is Family.REAL else widest,
        "date_trunc": max(families[-1], Family.TIMESTAMP),
        "attimezone": Family.TIMESTAMPTZ if families[0] is Family.TIMESTAMP else Family.TIMESTAMP,
    }.get(name, Family.OTHER)


def _arithmetic(name: str, left: Family, right: Family) -> Family:
    low, high = sorted((left, right))
    if low in DATES and high in DATES:
        return Family.INTEGER if high is Family.DATE else Family.INTERVAL
    if high is Family.DATE and low in TEMPORAL:
        return Family.TIMESTAMP
    if high is Family.REAL and low in EXACT:
        return Family.DOUBLE
    return Family.QUOTIENT if name == "div" and high is Family.DECIMAL else high
