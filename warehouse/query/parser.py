"""Parses Redshift's SQL with sqlglot, corrected where that reads it unlike PostgreSQL. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, ClassVar, Final

from sqlglot import exp
from sqlglot.dialects.duckdb import DuckDB
from sqlglot.dialects.redshift import Redshift
from sqlglot.errors import ParseError, SqlglotError
from sqlglot.parsers.duckdb import DuckDBParser
from sqlglot.parsers.postgres import PostgresParser
from sqlglot.parsers.redshift import RedshiftParser
from sqlglot.tokenizer_core import Token, TokenType

from warehouse.query.errors import StatementError

_NODES_PER_TOKEN: Final = 20
"""The limit on syntax nodes for each token, which bounds the parser's backtracking."""
WORD: Final = re.compile(r"[0-9a-zA-Z_]+")
_OTHER_NUMBER: Final = re.compile(r"0[xob][0-9a-f]+|[0-9.]+_[0-9]+", re.IGNORECASE)
"""The pattern of numbers such as 0x1f or 1_000, which sqlglot misreads as a number and an alias."""
_WHOLE_UNITS: Final = ("YEAR", "MONTH", "DAY", "HOUR", "MINUTE")
_SYNTAX_FUNCTIONS: Final = (
    "CAST TRY_CAST CONVERT EXTRACT LISTAGG STRING_AGG POSITION SUBSTRING TRIM".split()
)


class _Parser(RedshiftParser):
    FUNCTIONS: ClassVar[dict[str, Any]] = {  # APPROXIMATE needs to recognize this one
        "COUNT": RedshiftParser.FUNCTIONS["COUNT"]
    }
    FUNCTION_PARSERS: ClassVar[dict[str, Any]] = {
        name: RedshiftParser.FUNCTION_PARSERS[name] for name in _SYNTAX_FUNCTIONS
    }
    CONSTRAINT_PARSERS: ClassVar[dict[str, Any]] = {
        **RedshiftParser.CONSTRAINT_PARSERS,
        "DISTKEY": lambda _: exp.DistKeyProperty(),
        "SORTKEY": lambda _: exp.SortKeyProperty(),
    }
    IS_PREDICATE_PRECEDENCE = PostgresParser.IS_PREDICATE_PRECEDENCE  # `a > 0 IS NULL`
    SUPPORTS_IMPLICIT_UNNEST = False  # it would misread `FROM sales.sales, sales.items`
    # `FROM t WINDOW w AS (...)` gives `t` no alias.
    TABLE_ALIAS_TOKENS = RedshiftParser.TABLE_ALIAS_TOKENS - {TokenType.WINDOW}

    UNARY_PARSERS: ClassVar[dict[TokenType, Any]] = {  # `~ 1 + 2` is `~ (1 + 2)`
        **RedshiftParser.UNARY_PARSERS,
        **dict.fromkeys((TokenType.TILDE, TokenType.RLIKE), lambda self: self.parse_complement()),
    }

    def parse_complement(self) -> exp.Expr:
        return self.expression(exp.BitwiseNot(this=self._parse_term()))

    def _parse_is_rhs(self, distinct: bool = False) -> exp.Expr | None:
        """Parse what follows IS.

        Unless it is DISTINCT FROM, that is one word, such as NULL or TRUE.
        """
        if distinct:
            return super()._parse_is_rhs(distinct)
        return self._parse_null() or self._parse_boolean()

    def _parse_range_rhs(self) -> exp.Expr | None:
        """Parse the right operand of LIKE, `~` and the like. That of `~` ends before a `||`."""
        return self._parse_term() if "~" in self._prev.text else super()._parse_range_rhs()

    def _parse_type(
        self, parse_interval: bool = True, fallback_to_identifier: bool = False
    ) -> exp.Expr | None:
        """Parse a type or a typed constant.

        In `date '...'::text`, sqlglot would apply `date` last.
        """
        start, first = self._index, self._curr.token_type
        if first is TokenType.INTERVAL:
            texts = [each.text.upper() for each in self._tokens[start + 1 : start + 3]]
            if len(texts) == 2 and "." in texts[0] and texts[1] in _WHOLE_UNITS:
                raise StatementError("put the unit of a fraction in the quotes: INTERVAL '1.5 day'")
        elif first in self.TYPE_TOKENS:
            named = self._parse_types(check_func=True, allow_identifiers=False)
            if isinstance(named, exp.DataType) and self._curr.token_type is TokenType.STRING:
                if named.this is exp.DType.CHAR:  # a constant has no default length
                    named.set("this", exp.DType.BPCHAR)
                return self._parse_column_ops(exp.Cast(this=self._parse_primary(), to=named))
            self._retreat(start)
        return super()._parse_type(parse_interval, fallback_to_identifier)

    def _warn_unsupported(self) -> None:
        """Log nothing: the base class logs the statement, which may hold users' data."""


class _ViewParser(DuckDBParser):
    FACTOR: ClassVar[dict[TokenType, Any]] = {  # with `integer_division`, / is printed as //
        **DuckDBParser.FACTOR,
        TokenType.DIV: exp.Div,
    }
    FUNCTIONS: ClassVar[dict[str, Any]] = {"COUNT_STAR": lambda _: exp.Count(this=exp.Star())}
    FUNCTION_PARSERS: ClassVar[dict[str, Any]] = {
        name: DuckDBParser.FUNCTION_PARSERS[name] for name in ("CAST", "TRY_CAST")
    }

    def _warn_unsupported(self) -> None:
        """Log nothing: the base class logs the statement, which may hold users' data."""


def parse_view(definition: str) -> exp.Query | None:
    """The query of a CREATE VIEW that DuckDB has printed, if sqlglot can read it."""
    try:
        tokens = list(_without_lambdas(DuckDB().tokenize(definition)))
        parser = _ViewParser(dialect=DuckDB(), max_nodes=_NODES_PER_TOKEN * len(tokens))
        tree = parser.parse(tokens, definition)[0]
    except SqlglotError, RecursionError:
        return None
    return tree.expression if tree and isinstance(tree.expression, exp.Query) else None


def _without_lambdas(tokens: list[Token]) -> Iterator[Token]:
    """Replace the tokens of `(lambda x: ...)` by `()`. sqlglot cannot read it, and no type depends
    on it.
    """
    depth = 0
    for token in tokens:
        kind = token.token_type
        if depth:
            depth += (kind is TokenType.L_PAREN) - (kind is TokenType.R_PAREN)
        elif kind is TokenType.VAR and token.text == "lambda":  # as a name, it is in quotes
            depth = 1
        if not depth:
            yield token


def tokenize(sql: str) -> list[Token]:
    """The tokens of one statement, without final semicolons. Raises StatementError."""
    try:
        tokens = Redshift().tokenize(sql)
    except SqlglotError:
        raise StatementError("syntax error: a quote or a comment does not end") from None
    while tokens and tokens[-1].token_type is TokenType.SEMICOLON:
        tokens.pop()
    if not tokens:
        raise StatementError("the statement is empty")
    if any(token.token_type is TokenType.SEMICOLON for token in tokens):
        raise StatementError("give one statement at a time, or several to BatchExecuteStatement")
    for token in tokens:
        if token.token_type is TokenType.NUMBER and (bad := _OTHER_NUMBER.match(sql, token.start)):
            raise StatementError(f"write the number {bad[0][:60]} with decimal digits only")
    for colon, name in pairwise(tokens):  # a parameter's name may be a keyword or a number
        if colon.token_type is TokenType.COLON and WORD.fullmatch(sql, colon.end + 1, name.end + 1):
            name.token_type, name.text = TokenType.VAR, sql[colon.end + 1 : name.end + 1]
    return tokens


def parse(tokens: list[Token], sql: str) -> exp.Expr:
    """Parse the tokens of one Redshift statement into a syntax tree. Raises StatementError."""
    dialect = Redshift()
    dialect.NORMALIZE_NOT_NULL = False  # of a row, IS NOT NULL is not the opposite of IS NULL
    parser = _Parser(dialect=dialect, max_nodes=_NODES_PER_TOKEN * len(tokens) + 1000)
    try:
        tree = next(iter(parser.parse(tokens, sql)), None)  # none if it starts with ELSE
    except ParseError as error:
        where = next(iter(error.errors), {})
        raise StatementError(
            f'syntax error at or near "{str(where.get("highlight"))[:60]}" '
            f"(line {where.get('line')}, column {where.get('col')})"
        ) from None
    if tree is None:
        raise StatementError(f'syntax error at or near "{tokens[0].text[:60]}"')
    return tree
