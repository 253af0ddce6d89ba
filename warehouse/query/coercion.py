"""Spells out PostgreSQL's conversions between types where DuckDB's differ. Pure.

An operand whose type `inference` does not know is left to DuckDB, and to `implicit_casts`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from sqlglot import exp

from warehouse.query import (
    char_columns,
    constants,
    datetime_input,
    integer_input,
    operators,
    parameters,
    patterns,
    quotients,
    text_output,
)
from warehouse.query.dialect import Converted, Unrounded
from warehouse.query.errors import ROUNDED_BY_RECURSION, StatementError, failing
from warehouse.query.inference import TYPE, Inference, is_star, rows_of
from warehouse.query.padding import MEETS, TRIMMED, is_group_key, pad
from warehouse.query.sql_types import (
    ARITHMETIC,
    DATES,
    EXACT,
    FLOATS,
    INEXACT,
    STRINGS,
    TEMPORAL,
    UNTYPED,
    Family,
    SqlType,
    alternatives,
    as_char,
    common,
    family_named,
    of_column,
    operation,
)
from warehouse.replica.names import fold

_MATCHES: Final = (exp.Like, exp.ILike, exp.SimilarTo, exp.RegexpLike, exp.RegexpILike)
_TIME_ARGUMENTS: Final = {
    **dict.fromkeys(("date", "date_part_year", "last_day"), (slice(1), Family.DATE)),
    **dict.fromkeys(
        ("dateadd", "date_add", "convert_timezone"), (slice(-1, None), Family.TIMESTAMP)
    ),
    **dict.fromkeys(("datediff", "date_diff"), (slice(1, None), Family.TIMESTAMP)),
    "add_months": (slice(1), Family.TIMESTAMP),
}
"""The arguments that each date or time function casts, and the type family they are cast to."""
_NO_LENGTH: Final = "the padding of a CHAR of no single length is unknown; cast it to VARCHAR"
_NULLIF: Final = f"CASE WHEN {TRIMMED} = {TRIMMED.format('{1}')} THEN NULL ELSE {{0}} END"
"""SQL for NULLIF of strings, which ignores trailing blanks and returns them."""
_ROUNDS_QUOTIENT: Final = "rounds_quotient"
"""The `meta` key of a cast whose operand is the text of an exact quotient, and not the user's."""
_DOUBLE: Final = "CAST({0} AS DOUBLE)"
_DIGITS: Final = "printf('%.15g', CAST({0} AS DOUBLE))"
"""SQL that prints a double's 15 reliable digits, so that 0.3 / 0.1 is 3 and not just below."""
_NEAREST: Final = (
    "CASE WHEN abs({0}) BETWEEN 1e-08 AND 1e12 "
    "THEN round(CAST({0} AS DOUBLE), 14 - CAST(floor(log10(abs({0}) + 1e-99)) AS INTEGER)) "
    "ELSE {0} END"
)
"""SQL that rounds to 15 digits like `_DIGITS`, but gives a double and is several times faster."""
_NEAREST_TEXT: Final = f"CAST({_NEAREST} AS VARCHAR)"
_REMAINDER: Final = "((({0}) + 0 * ({1})) % (({1}) + 0 * ({0})))"
"""SQL for % with one type for both decimals, as DuckDB uses doubles if 38 digits are too few."""
_QUOTIENT: Final = (
    "CASE WHEN regexp_full_match(typeof({0}) || typeof({1}), "
    r"'(DECIMAL\(\d+, ?[0-4]\)|[A-Z]+INT|INTEGER)+') "
    "THEN round(({0}) * 1e4) / round(({1}) * 1e4) ELSE ({0}) / ({1}) END"
)
"""SQL that scales decimals to whole numbers before it divides them.

A double holds those exactly, so equal ratios such as 0.3 / 0.1 and 3 / 1 stay equal.
"""
_WIDER_IN_DUCKDB: Final = frozenset(
    """char_length character_length charindex len length octet_length regexp_count strpos
    strposition textlen""".split()
)
"""The functions that return an INTEGER in PostgreSQL, but a BIGINT in DuckDB."""
_WHOLE_PARTITION: Final = {
    "kind": "ROWS",
    "start": "UNBOUNDED",
    "start_side": "PRECEDING",
    "end": "UNBOUNDED",
    "end_side": "FOLLOWING",
}
_DISTINCT_BUCKETS: Final = "count(DISTINCT coalesce({0}, 0))"
_VARYING_BUCKETS: Final = "the argument of NTILE must be the same in all rows of a partition"
_CHECKED_BUCKETS: Final = (
    "CASE WHEN {1} = 1 THEN {0} "
    f"ELSE CAST({failing(_VARYING_BUCKETS, 'CAST({1} AS VARCHAR)')} AS BIGINT) END"
)


def apply(tree: exp.Expr, types: Inference, values: Mapping[str, str]) -> None:
    """Add PostgreSQL's type conversions to a syntax tree, in place.

    `values` are the values of its parameters. Raises StatementError.
    """
    nodes = list(tree.walk())[::-1]  # operands first, so that a long chain needs no recursion
    for node in nodes:
        types.type_of(node)
    coercion = _Coercion(types, values)
    for node in nodes:
        coercion.float_constants(node)
    for node in nodes:  # before a group key is converted
        coercion.cast_division(node)
        coercion.null_array(node)
    for node in list(tree.walk())[::-1]:
        coercion.check(node)
        coercion.unify(node)
        coercion.spell(node)
        coercion.visit(node)
        coercion.align(node)


class _Coercion:
    def __init__(self, types: Inference, values: Mapping[str, str]) -> None:
        self._types = types
        self._values = values

    def float_constants(self, node: exp.Expr) -> None:
        """Mark those constant operands of a node that PostgreSQL would convert to floats."""
        for operands in _compared(node):
            widest = max(map(self._family, operands))
            if widest in FLOATS:
                constants.convert(operands, Family.DOUBLE)
                constants.convert(filter(_is_listed, operands), widest)
            elif len(operands) == 2 and sum(map(constants.is_beyond_decimals, operands)) == 1:
                constants.convert(filter(constants.is_beyond_decimals, operands), Family.DOUBLE)
        for operands in _combined(node):
            constants.convert(operands, max(map(self._family, operands)))
        is_operator = isinstance(node, (*ARITHMETIC, exp.Cast, exp.Anonymous))
        takes_floats = is_operator and self._family(node) in FLOATS and not alternatives(node)
        if takes_floats or operation(node) in INEXACT:
            constants.convert(node.iter_expressions(), Family.DOUBLE)

    def cast_division(self, node: exp.Expr) -> None:
        """Make a division of decimals exact, instead of a double, where the node casts it to a
        decimal or an integer.
        """
        if not isinstance(node, exp.Cast) or self._family(node) not in EXACT:
            return
        division, query = node.this.unnest(), node.parent_select
        if not isinstance(division, exp.Div) or (query and is_group_key(division, query)):
            return
        operands = [division.this, division.expression]
        is_exact = max(map(self._family, operands)) is Family.DECIMAL
        is_repeatable = "random" not in map(operation, division.walk())
        if is_exact and is_repeatable and EXACT.issuperset(map(self._family, operands)):
            node.this.meta[TYPE] = SqlType(Family.TEXT)
            node.meta[_ROUNDS_QUOTIENT] = True
            _replace(node.this, partial(quotients.exact, _scale(node.to)), operands)

    def null_array(self, node: exp.Expr) -> None:
        """Make ANY of a NULL array NULL: DuckDB takes that array for an empty one."""
        if isinstance(node, exp.Any):
            array = node.this.unnest()
            if not isinstance(array, exp.Query | exp.Values | exp.Array):
                _convert(array, "coalesce({0}, [NULL])".format)

    def check(self, node: exp.Expr) -> None:
        """Raise StatementError for a recursion or a pattern that DuckDB would get wrong."""
        if isinstance(node, exp.CTE):
            self._check_recursion(node)
        elif isinstance(node, exp.RegexpLike | exp.RegexpILike):
            self._check_pattern(node.expression, uses_extent=False)
        elif operation(node).startswith("regexp_") and len(node.expressions) > 1:
            self._check_pattern(node.expressions[1], uses_extent=True)
            for replacement in node.expressions[2:3]:
                if (text := self._folded(replacement)) is None:
                    _convert(replacement, patterns.checked_replacement)
                else:
                    patterns.check_replacement(text)

    def unify(self, node: exp.Expr) -> None:
        """Convert the operands of a node that must have a common type."""
        if isinstance(node, exp.EQ) and isinstance(node.parent, exp.Update):  # an assignment
            column = self._target(node).get(fold(node.this.name), SqlType())
            self._assign(node.expression, column)
            return
        if isinstance(node, exp.ColumnDef) and node.kind:
            for default in list(node.find_all(exp.DefaultColumnConstraint)):
                self._assign(default.this, of_column(node.kind))
        if operation(node) == "nullif" and self._are_varchars(node.expressions):
            _replace(node, _NULLIF.format, node.expressions)
            return
        for operands in _compared(node):
            self._compare(operands)
        for operands in _combined(node):
            kind = common(map(self._types.type_of, operands))
            for operand in operands:
                if length := self._types.type_of(operand).length:
                    operand.meta[MEETS] = [each for each in kind.constants if len(each) < length]
                self._read(operand, kind.family)

    def spell(self, node: exp.Expr) -> None:
        """Format the operands of a concatenation or a cast to text as PostgreSQL prints them."""
        is_cast = isinstance(node, exp.Cast) and self._family(node) in STRINGS
        if is_cast or operation(node) in ("dpipe", "concat", "concat_ws"):
            for operand in list(node.iter_expressions()):
                if isinstance(operand.unnest(), exp.Tuple) or is_star(operand.unnest()):
                    raise StatementError("a row cannot become text; join its columns with ||")
                if template := text_output.template(self._types.type_of(operand)):
                    _convert(operand, template.format)

    def visit(self, node: exp.Expr) -> None:
        """Apply the conversions that are specific to the node's kind, such as a cast or a call."""
        if operation(node) == "mod" and self._family(node) is Family.DECIMAL:
            self._remainder(node)
        elif isinstance(node, ARITHMETIC):
            self._arithmetic(node)
        elif isinstance(node, exp.Cast):
            self._cast(node)
        elif isinstance(node, exp.Anonymous) and node.expressions:
            self._call(node)
            self._aggregate(node)
            self._check_empty_matches(node)
        elif isinstance(node, _MATCHES):
            self._match(node)
        elif isinstance(node, exp.AtTimeZone):
            self._at_time_zone(node)
        elif isinstance(node, exp.Insert):
            self._insert(node)
        elif isinstance(node, exp.Select):
            self._expand_star(node)

    def align(self, node: exp.Expr) -> None:
        """Rewrite a bit shift, || of arrays or NTILE, whose results in DuckDB differ from
        PostgreSQL's for some values.
        """
        if isinstance(node, exp.BitwiseLeftShift | exp.BitwiseRightShift):
            self._shift(node)
        elif isinstance(node, exp.DPipe):
            self._concatenate_arrays(node)
        elif isinstance(node, exp.Window) and operation(node.this) == "ntile":
            _check_buckets(node)

    def _family(self, node: exp.Expr) -> Family:
        return self._types.type_of(node).family

    def _are_varchars(self, operands: Sequence[exp.Expr]) -> bool:
        """Whether the operands are strings or NULL, and the first is not a CHAR."""
        kinds = list(map(self._types.type_of, operands))
        is_text = all(x.family in (*STRINGS, Family.NULL) for x in kinds)
        is_known = not all(x.may_be_array or x.family is Family.NULL for x in kinds)
        return len(kinds) > 1 and is_text and is_known and kinds[0].family is not Family.CHAR

    def _constant(self, node: exp.Expr) -> str | None:
        if isinstance(node, exp.Placeholder):
            return self._values[node.name]
        return node.name if node.is_string else None

    def _folded(self, node: exp.Expr) -> str | None:
        """Return the text of a constant, or of constants joined with ||; None for anything else."""
        joins = (exp.DPipe, exp.Paren)
        parts = node.dfs(prune=lambda each: not isinstance(each, joins))
        texts = [self._constant(each) for each in parts if not isinstance(each, joins)]
        return None if None in texts else "".join(filter(None, texts))

    def _check_pattern(self, node: exp.Expr, *, uses_extent: bool) -> None:
        if (text := self._folded(node)) is not None:
            patterns.check(text, uses_extent=uses_extent)
        elif isinstance(node, exp.Case):
            for each in alternatives(node):
                self._check_pattern(each, uses_extent=uses_extent)
        else:
            _convert(node, partial(patterns.checked, uses_extent=uses_extent))

    def _check_empty_matches(self, node: exp.Anonymous) -> None:
        if operation(node) == "regexp_replace" and len(node.expressions) == 3:
            pattern = self._folded(node.expressions[1])
            if pattern is None or patterns.can_match_empty(pattern):
                to_sql = partial(patterns.checked_replace, is_constant=pattern is not None)
                _replace(node, to_sql, node.expressions)

    def _read(self, node: exp.Expr, family: Family) -> None:
        """Convert a string operand to the type family `family`. Other nodes stay as they are."""
        while isinstance(node, exp.Paren):
            node = node.this
        if isinstance(node, Unrounded) and family is Family.DECIMAL:
            node = node.replace(node.this)
        if self._family(node) not in STRINGS or isinstance(node, Unrounded):
            return
        text = self._constant(node)
        if family in TEMPORAL:
            _convert(node, partial(datetime_input.from_text, type_name=family.name))
        elif family is Family.CHAR:
            if self._family(node) is not Family.CHAR and (text is None or text.endswith(" ")):
                _convert(node, TRIMMED.format)
        elif family in EXACT and text and (name := parameters.number_type(text.strip())):
            _convert(node, f"CAST({{0}} AS {name})".format)

    def _read_integer(self, node: exp.Expr) -> None:
        if self._family(node) in STRINGS and not integer_input.is_plain(self._constant(node) or ""):
            _convert(node, integer_input.checked)

    def _assign(self, value: exp.Expr, column: SqlType) -> None:
        """Convert a value that is assigned to a column to the column's type.

        A plain constant stays a constant, because ADD COLUMN takes no other default.
        """
        text, family = self._constant(value) or "", column.family
        is_default = isinstance(value, exp.Var | exp.Column) and fold(value.name) == "default"
        if family in FLOATS:
            constants.convert([value], Family.DOUBLE)
        elif family is Family.INTEGER:
            self._read_integer(value)
        elif family in TEMPORAL and not datetime_input.is_plain(text, family.name):
            self._read(value, family)
        elif (
            _is_limited(column)
            and isinstance(value, exp.Literal)
            and (value.is_string or value.is_int)
        ):
            text = value.name if value.is_string else str(value.to_py())
            value.set("this", char_columns.stored_constant(column, text))
            value.set("is_string", True)
        elif _is_limited(column) and not is_default and not isinstance(value, exp.Null):
            _convert(value, partial(char_columns.stored, column))

    def _compare(self, operands: Sequence[exp.Expr]) -> None:
        families = set(map(self._family, operands))
        if self._are_varchars(operands):  # trailing blanks are ignored, as for a CHAR
            families.add(Family.CHAR)
        for operand in operands:
            family = self._family(operand)
            if family in EXACT and Family.REAL in families and not _is_listed(operand):
                _convert(operand, _DOUBLE.format)
            elif family is Family.QUOTIENT and not families & FLOATS:
                _convert(operand, _NEAREST.format)
            else:
                self._read(operand, max(families))

    def _arithmetic(self, node: exp.Expr) -> None:
        for operand, other in ((node.this, node.expression), (node.expression, node.this)):
            family = self._family(other)
            if family in FLOATS and UNTYPED in operand.meta:
                _replace(operand, f"CAST({{0}} AS {family.name})".format, [operand.this])
            elif family is Family.REAL and self._family(operand) in EXACT:
                _convert(operand, _DOUBLE.format)
            elif family in EXACT or (family in DATES and isinstance(node, exp.Sub)):
                self._read(operand, family)
        if self._family(node) is Family.QUOTIENT:
            self._quotient(node)

    def _remainder(self, node: exp.Expr) -> None:
        for operand in list(node.iter_expressions()):
            self._read(operand, Family.DECIMAL)
        if len(operands := list(node.iter_expressions())) == 2:
            _replace(node, _REMAINDER.format, operands)

    def _quotient(self, node: exp.Expr) -> None:
        operands = [node.this, node.expression]
        if {Family.INTEGER, Family.DECIMAL}.issuperset(map(self._family, operands)):
            if not node.find(Converted, exp.Query):  # too costly to repeat
                _replace(node, _QUOTIENT.format, operands)
        elif isinstance(node, exp.Sub):  # in `new / old - 1`, the uncertain digits would move up
            values = filter(None, map(constants.magnitude, operands))
            if value := next((x for x in values if 1 <= x < 2 or 100 <= x < 101), None):
                _convert(node, f"round({{0}}, {14 - value.adjusted()})".format)

    def _shift(self, node: exp.Expr) -> None:
        value, count = node.this, constants.magnitude(node.expression)
        is_constant = node.expression.is_int and isinstance(node.expression, exp.Literal)
        if is_constant and count is not None and count < (32 if value.is_int else 16):
            return  # both systems take it for any type of the value
        if Family.NULL in (self._family(value), self._family(node.expression)):
            return
        for call in list(value.find_all(exp.Anonymous, exp.StrPosition)):
            if operation(call) in _WIDER_IN_DUCKDB:
                _convert(call, "CAST({0} AS INTEGER)".format)
        for operand in (node.this, node.expression):
            self._read(operand, Family.INTEGER)
        is_left = isinstance(node, exp.BitwiseLeftShift)
        _replace(node, partial(operators.shift, is_left), [node.this, node.expression])

    def _concatenate_arrays(self, node: exp.DPipe) -> None:
        """Make || of arrays skip NULLs. A chain is converted whole, as the SQL repeats operands."""
        if isinstance(node.parent, exp.DPipe) or not self._types.type_of(node).may_be_array:
            return
        operands = list(node.flatten(unnest=False))
        values = [each for each in operands if self._family(each) is not Family.NULL]
        _replace(node, partial(operators.concatenation, len(values) < len(operands)), values)

    def _cast(self, node: exp.Cast) -> None:
        source, target = self._family(node.this), self._family(node)
        if target in TEMPORAL:
            self._read_time(node.this, target, "TRY_CAST" if node.key == "trycast" else "CAST")
        elif node.to.this is exp.DType.ARRAY and node.to.expressions:
            self._cast_elements(node.this, family_named(node.to.expressions[0].this.name))
        elif target is Family.INTEGER and source in STRINGS and _ROUNDS_QUOTIENT not in node.meta:
            self._read_integer(node.this)
        elif target is Family.CHAR:
            _convert(node, partial(as_char, self._types.type_of(node).length))
        elif target is Family.DECIMAL and source in FLOATS:  # as in float8_numeric, numeric.c
            digits = 6 if source is Family.REAL else 15
            _convert(node.this, f"printf('%.{digits}g', {_DOUBLE})".format)
        elif target in EXACT and source is Family.QUOTIENT:
            self._round(node.this, [node.this], _scale(node.to), _NEAREST_TEXT.format)

    def _round(
        self, node: exp.Expr, operands: Sequence[exp.Expr], places: int, to_sql: Callable[..., str]
    ) -> None:
        """Replace a node that rounds a decimal held as a double (QUOTIENT) to `places` by the SQL
        that `to_sql` generates.

        For the result of a division, that SQL fails if a double cannot hold so many places.
        """
        is_ratio = self._types.type_of(operands[0]).is_ratio
        _replace(node, partial(quotients.checked, places, to_sql) if is_ratio else to_sql, operands)

    def _cast_elements(self, array: exp.Expr, family: Family) -> None:
        if isinstance(array, exp.Array):
            for element in array.expressions[:]:
                self._read(element, family)
        elif family in TEMPORAL and self._family(array) in STRINGS:
            raise StatementError("write an array of dates or times as ARRAY[...], not as text")

    def _read_time(self, node: exp.Expr, target: Family, keyword: str = "CAST") -> None:
        source = self._family(node)
        if source in STRINGS or source is Family.OTHER:
            read = datetime_input.from_text if source in STRINGS else datetime_input.from_unknown
            _convert(node, partial(read, type_name=target.name, keyword=keyword))
        elif (source, target) == (Family.TIMESTAMPTZ, Family.TIME):
            _convert(node, "CAST({0} AS TIMESTAMP)".format)

    def _at_time_zone(self, node: exp.AtTimeZone) -> None:
        if self._family(node.this) is Family.DATE:
            _convert(node.this, "CAST({0} AS TIMESTAMPTZ)".format)
        self._read(node.this, Family.TIMESTAMPTZ)

    def _call(self, node: exp.Anonymous) -> None:
        name, (first, *rest) = operation(node), node.expressions
        family = self._family(first)
        if name in _TIME_ARGUMENTS:
            places, target = _TIME_ARGUMENTS[name]
            for argument in node.expressions[places]:
                self._read_time(argument, target)
        elif name in ("octet_length", "concat", "concat_ws"):
            for argument in node.expressions[name == "concat_ws" :]:
                if not pad(argument, self._types) and name == "octet_length":
                    raise StatementError(_NO_LENGTH)
        elif name in ("floor", "ceil", "ceiling") and family is Family.QUOTIENT:
            self._round(first, [first], 0, _NEAREST.format)
        elif name in ("round", "trunc") and family is Family.QUOTIENT:
            places_kept = self._types.type_of(node).places or 0
            self._round(node, node.expressions, places_kept, partial(_round_quotient, name))
        elif name == "round" and family in FLOATS and not rest:
            _replace(node, f"round_even({_DOUBLE}, 0)".format, [first])
        elif name == "sign" and family in (EXACT | FLOATS) - {Family.INTEGER}:
            _convert(node, (_DOUBLE if family in FLOATS else "CAST({0} AS DECIMAL(1, 0))").format)

    def _aggregate(self, node: exp.Anonymous) -> None:
        """Correct the results of MEDIAN, PERCENTILE_CONT and CORR.

        DuckDB interpolates in the type of the values, and returns NaN where there is no
        correlation.
        """
        name, first = operation(node), node.expressions[0]
        if name == "median" and self._family(first) is Family.DECIMAL:
            value = first.expressions[0] if isinstance(first, exp.Distinct) else first
            _convert(value, "({0}) * CAST(1 AS DECIMAL(19, 1))".format)
        elif name == "percentile_cont" and isinstance(node.parent, exp.WithinGroup):
            key = node.parent.find(exp.Ordered)
            if key and self._family(key.this) in (Family.DECIMAL, Family.REAL):
                _convert(key.this, _DOUBLE.format)
        elif name == "corr":
            whole: exp.Expr = node
            while isinstance(whole.parent, exp.Filter | exp.Window) and whole.arg_key == "this":
                whole = whole.parent
            _convert(whole, "nullif({0}, 'NaN')".format)

    def _check_recursion(self, node: exp.CTE) -> None:
        """Refuse a recursive CTE that would round a quotient; `implicit_casts` checks decimals."""
        query, names = node.this, (each.name for each in node.find_all(exp.Table))
        if not isinstance(query, exp.Union) or node.alias not in names:
            return
        first, later = map(self._types.outputs, (query.this, query.expression))
        is_rounded = any(self._types.type_of(x).places is not None for x in query.expression.walk())
        families = [(x.type.family, y.type.family) for x, y in zip(first, later, strict=False)]
        if (Family.DECIMAL, Family.QUOTIENT) in families and not is_rounded:
            raise StatementError(ROUNDED_BY_RECURSION)

    def _match(self, node: exp.Expr) -> None:
        """Pad a CHAR that is matched against a pattern, because the pattern sees the padding."""
        subject, pattern = self._types.type_of(node.this), self._constant(node.expression) or ""
        is_like = isinstance(node, exp.Like | exp.ILike)
        if subject.family is not Family.CHAR or (is_like and re.fullmatch(r"[^ _\\]*%", pattern)):
            return
        if not pad(node.this, self._types):
            raise StatementError(_NO_LENGTH)

    def _insert(self, node: exp.Insert) -> None:
        if not node.expression:
            return
        kinds = self._target(node)
        listed = node.this.expressions if node.this else ()
        columns = [kinds.get(fold(x.name), SqlType()) for x in listed] or [*kinds.values()]
        is_query = isinstance(node.expression, exp.Query)
        for row in rows_of(node.expression):
            for column, value in zip(columns, row, strict=False):
                if not is_query or not (_is_limited(column) or column.family is Family.INTEGER):
                    self._assign(value, column)
        given = self._types.outputs(node.expression)
        if is_query and (stored := _stored_columns(columns, [each.type for each in given])):
            _convert(node.expression, partial(_store_columns, len(columns), stored))

    def _target(self, node: exp.Expr) -> dict[str, SqlType]:
        """The columns of the table that the node's statement writes to."""
        fields = self._types.fields_of(node.root().this.find(exp.Table))
        return {fold(each.name): each.type for each in fields}

    def _expand_star(self, node: exp.Select) -> None:
        """Expand `*` over a join with USING, whose columns DuckDB does not put first."""
        fields = self._types.inputs(node)
        if not any(each.is_merged for each in fields):
            return
        names = [(each.name, each.table or None) for each in fields if not each.is_merged]
        stars = [each for each in node.expressions if each == exp.Star()]
        if len(stars) == 1 and all(name for name, _ in names) and len(set(names)) == len(names):
            stars[0].replace([exp.column(*each) for each in names])


def _check_buckets(window: exp.Window) -> None:
    """Make NTILE fail if its argument varies within a partition.

    PostgreSQL reads the argument in a partition's first row, and DuckDB in each.
    """
    arguments = window.this.expressions
    if len(arguments) != 1 or isinstance(arguments[0], exp.Literal | exp.Placeholder):
        return
    values = window.copy()
    values.set(
        "this", Converted(to_sql=_DISTINCT_BUCKETS.format, expressions=values.this.expressions)
    )
    values.set("spec", exp.WindowSpec(**_WHOLE_PARTITION))
    _replace(window, _CHECKED_BUCKETS.format, [window, values])


def _stored_columns(columns: Sequence[SqlType], given: Sequence[SqlType]) -> list[str]:
    """Return the select items that check the values `c0`, `c1`, ... which a query inserts."""
    texts = {at for at, x in enumerate(given) if x.family in STRINGS and len(given) == len(columns)}
    stored = []
    for place, column in enumerate(columns):
        if _is_limited(column):
            stored.append(f"{char_columns.stored(column, f'c{place}')} AS c{place}")
        elif column.family is Family.INTEGER and place in texts:
            stored.append(f"{integer_input.checked(f'c{place}')} AS c{place}")
    return stored


def _store_columns(count: int, stored: Sequence[str], query: str) -> str:
    names = ", ".join(f"c{place}" for place in range(count))
    return f"SELECT * REPLACE ({', '.join(stored)}) FROM ({query}) q({names})"  # noqa: S608


def _is_limited(column: SqlType) -> bool:
    return column.family is Family.CHAR or bool(column.max_bytes)


def _round_quotient(name: str, value: str, *places: str) -> str:
    exact = ", ".join([f"CAST({_DIGITS.format(value)} AS DECIMAL(38, 25))", *places])
    return (
        f"CASE WHEN abs({value}) < 1e12 THEN CAST({name}({exact}) AS DOUBLE) "
        f"ELSE {name}({', '.join([value, *places])}) END"
    )


def _scale(kind: exp.DataType) -> int:
    digits = kind.expressions[1].name if len(kind.expressions) > 1 else ""
    return int(digits[:2]) if digits.isdecimal() else 0


def _is_listed(node: exp.Expr) -> bool:
    """Whether the node is one of several constants after IN, which PostgreSQL casts to one type."""
    is_listed = isinstance(node.parent, exp.In) and len(node.parent.expressions) > 1
    return is_listed and node.arg_key == "expressions" and not node.find(exp.Column)


def _compared(node: exp.Expr) -> Iterator[Sequence[exp.Expr]]:
    """The groups of operands that a node compares with each other."""
    operands: list[exp.Expr] = []
    if isinstance(node, (*operators.COMPARISONS, exp.In, exp.Between)):
        operands = list(node.iter_expressions())
    elif isinstance(node, exp.Case) and node.this:
        operands = [node.this, *(each.this for each in node.args["ifs"])]
    elif operation(node) == "nullif":
        operands = node.expressions
    elif operation(node) == "decode":
        operands = node.expressions[:1] + node.expressions[1:-1:2]
    return zip(*(row for each in operands for row in rows_of(each)), strict=False)


def _combined(node: exp.Expr) -> Iterator[Sequence[exp.Expr]]:
    """Yield the groups of operands that a node such as UNION or CASE combines into one column."""
    if isinstance(node, exp.SetOperation | exp.Values):
        if not isinstance(node.parent, exp.SetOperation | exp.Insert):
            yield from zip(*rows_of(node), strict=False)
    elif not isinstance(node, exp.Distinct) and (operands := alternatives(node)):
        yield operands


def _convert(node: exp.Expr, to_sql: Callable[[str], str]) -> None:
    _replace(node, to_sql, [node])


def _replace(node: exp.Expr, to_sql: Callable[..., str], operands: Sequence[exp.Expr]) -> None:
    converted = Converted(to_sql=to_sql)
    converted.meta[TYPE] = node.meta[TYPE]
    is_named = isinstance(node, exp.Column) and isinstance(node.parent, exp.Select)
    node.replace(exp.Alias(this=converted, alias=node.this.copy()) if is_named else converted)
    converted.set("expressions", list(operands))
