"""Follows the types of tables' columns through a statement's joins and subqueries. Pure.

sqlglot's own inference needs a tree that it has qualified and whose functions it has parsed, and
both would change what a statement means. DuckDB has no type for CHAR.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import zip_longest
from typing import Final

from sqlglot import exp

from warehouse.query.errors import StatementError
from warehouse.query.sql_types import Family, SqlType, common, derive, of_column, operation
from warehouse.replica.names import fold

_MAX_FIELDS: Final = 10_000
"""The limit on a query's number of columns, which each `SELECT *` of a self-join doubles."""
_WITH_TABLES: Final = (exp.Select, exp.Update, exp.Delete, exp.Merge)
TYPE: Final = "sql_type"
"""The `meta` key under which a syntax node's inferred type is cached."""
OUTER_TABLE: Final = "outer_table"
"""The `meta` key that marks a subquery's reference to an outer column.

Its value is the column's `Field.table`.
"""


@dataclass(frozen=True, slots=True)
class Field:
    """A column of a table or of a query. One without a name stands for unknown columns."""

    name: str = ""
    type: SqlType = SqlType()  # noqa: RUF009 - it is frozen
    table: str = ""
    """The column's table name or alias in FROM; empty for a column that USING has merged."""
    is_merged: bool = False
    """Whether USING has replaced this column, so that only its qualified name finds it."""


FieldsOf = Callable[[exp.Table], Sequence[Field]]


class Inference:
    """Infers and caches the types in one syntax tree, whose table names are already resolved."""

    def __init__(self, tree: exp.Expr, fields_of: FieldsOf) -> None:
        self.fields_of = fields_of
        self._common_tables = {cte.alias: cte for cte in tree.find_all(exp.CTE)}
        self._fields: dict[tuple[int, str], Sequence[Field]] = {}
        for lateral in tree.find_all(exp.Lateral):  # its columns depend on the tables before it
            if lateral.parent_select:
                self.inputs(lateral.parent_select)

    def type_of(self, node: exp.Expr) -> SqlType:
        """The type of an expression."""
        if TYPE not in node.meta:
            node.meta[TYPE] = SqlType()  # for aliases that refer to each other
            if isinstance(node, exp.Column):
                node.meta[TYPE] = self._column(node)
            elif isinstance(node, exp.Query):
                node.meta[TYPE] = common(each.type for each in self.outputs(node)[:1])
            else:
                node.meta[TYPE] = derive(node, self.type_of)
        found: SqlType = node.meta[TYPE]
        return found

    def outputs(self, node: exp.Expr) -> Sequence[Field]:
        """The columns of a query, or of a table in FROM."""
        return self._remembered(node, self._outputs)

    def defined(self, node: exp.Create | exp.Alter) -> Sequence[Field]:
        """The columns that a statement gives a table."""
        if node.expression:
            return self.outputs(node.expression)
        return [Field(x.name, of_column(x.kind)) for x in node.find_all(exp.ColumnDef) if x.kind]

    def inputs(self, node: exp.Expr) -> Sequence[Field]:
        """The columns of a statement's tables, in PostgreSQL's order for `*`."""
        return self._remembered(node, self._inputs)

    def of_star(self, query: exp.Select, star: exp.Expr) -> Sequence[Field]:
        """The columns that a `*` or `table.*` in a query's select list stands for."""
        return _visible(self.inputs(query), fold(star.text("table")))

    def _remembered(
        self, node: exp.Expr, find: Callable[[exp.Expr], Sequence[Field]]
    ) -> Sequence[Field]:
        key = id(node), find.__name__
        if key not in self._fields:
            self._fields[key] = [Field()]  # for a lateral or recursive reference
            self._fields[key] = _bounded(find(node))
        return self._fields[key]

    def _column(self, column: exp.Column) -> SqlType:
        name, table = fold(column.name), fold(column.table)
        is_row = False
        for scope, clause in scopes(column):
            fields = _visible(self.inputs(scope), table)
            if found := [each for each in fields if fold(each.name) == name]:
                _mark_if_outer(column, scope, found[0].table)
                return common(each.type for each in found)
            if not all(each.name for each in fields):
                return SqlType()
            for each in () if table else scope.expressions:
                if isinstance(each, exp.Alias) and each is not clause and fold(each.alias) == name:
                    _mark_if_outer(column, scope, "")
                    return common([self.type_of(each.this)])
            is_row |= not table and bool(_visible(fields, name))
        if is_row and not (column.parent and operation(column.parent) == "to_json"):
            # DuckDB's row is never NULL, and has another text
            raise StatementError(f"{column.name} is a table; name one of its columns")
        return SqlType()

    def _outputs(self, node: exp.Expr) -> Sequence[Field]:
        if isinstance(node, exp.Select):
            fields: list[Field] = []
            for item in node.expressions:
                if is_star(item):
                    fields += self.of_star(node, item)
                    _bounded(fields)
                else:
                    fields.append(Field(item.alias_or_name, self.type_of(item)))
            return fields
        if isinstance(node, exp.SetOperation):
            pairs = zip(self.outputs(node.this), self.outputs(node.expression), strict=False)
            return [Field(x.name, _combined(node, x.type, y.type)) for x, y in pairs]
        if isinstance(node, exp.Values):
            columns = zip(*(row.expressions for row in node.expressions), strict=False)
            return [Field("", common(map(self.type_of, each))) for each in columns]
        if isinstance(node, exp.Subquery | exp.Lateral):
            return self._joined(node.this)
        return self._table(node) if isinstance(node, exp.Table) else [Field()]

    def _table(self, table: exp.Table) -> Sequence[Field]:
        if table.db:
            return self.fields_of(table)
        if isinstance(table.this, exp.Anonymous):  # generate_series
            is_integer = common(map(self.type_of, table.this.expressions)).family is Family.INTEGER
            return [Field(table.alias, SqlType(Family.INTEGER)) if is_integer else Field()]
        if (cte := self._common_tables.get(table.name)) is None:
            return [Field()]
        is_recursive = table.find_ancestor(exp.CTE) is cte and isinstance(cte.this, exp.Union)
        return _renamed(self.outputs(cte.this.this if is_recursive else cte.this), cte)

    def _inputs(self, node: exp.Expr) -> Sequence[Field]:
        clause, using = node.args.get("from_"), node.args.get("using")
        tables = [
            node.this,
            clause and clause.this,
            *(using if isinstance(using, list) else [using]),
        ]
        return self._with_joins([x for each in tables if each for x in self._joined(each)], node)

    def _joined(self, table: exp.Expr) -> Sequence[Field]:
        """The columns of an item of FROM, which has joins of its own if it is in parentheses."""
        if isinstance(table, exp.Select | exp.SetOperation):
            return [Field(each.name, each.type) for each in self.outputs(table)]
        return self._with_joins(_renamed(self.outputs(table), table), table)

    def _with_joins(self, left: Sequence[Field], node: exp.Expr) -> Sequence[Field]:
        before: list[Field] = []
        for join in node.args.get("joins") or ():
            if isinstance(join.this, exp.Lateral):
                self._fields[id(node), self._inputs.__name__] = [*before, *left]
            right = self._joined(join.this)
            if not any(map(join.args.get, ("on", "using", "kind", "method"))):  # a comma
                before, left = [*before, *left], []
            left = _bounded(_merged(left, right, join))
        return [*before, *left]


def is_star(node: exp.Expr) -> bool:
    """Whether an item of a select list is `*` or `table.*`."""
    return isinstance(node, exp.Star | exp.Column) and node.is_star


def rows_of(node: exp.Expr) -> Iterator[list[exp.Expr]]:
    """Yield the expressions of each row in a value, list or query, except rows with `*`."""
    pending = [node]
    while pending:
        match node := pending.pop():
            case exp.Subquery() | exp.Paren() | exp.Any() | exp.All():
                pending.append(node.this)
            case exp.SetOperation():
                pending += node.expression, node.this
            case exp.Values() | exp.Array():
                pending += reversed(node.expressions)
            case exp.Select() | exp.Tuple():
                if not any(map(is_star, node.expressions)):
                    yield [each.unalias() for each in node.expressions]
            case _:
                yield [node]


def scopes(node: exp.Expr) -> Iterator[tuple[exp.Expr, exp.Expr]]:
    """Yield the statements whose tables a node can refer to, innermost first.

    Each comes with its child that contains the node.
    """
    is_hidden = False
    while parent := node.parent:
        is_table = isinstance(parent, exp.From | exp.Join) and node.arg_key == "this"
        is_derived = is_table and isinstance(node.unnest(), exp.Query | exp.Values)
        is_hidden |= is_derived or isinstance(node, exp.CTE)
        if isinstance(parent, (*_WITH_TABLES, exp.SetOperation)):
            if not is_hidden and isinstance(parent, _WITH_TABLES):
                yield parent, node
            is_hidden = False
        node = parent


def _mark_if_outer(column: exp.Column, scope: exp.Expr, table: str) -> None:
    """Set OUTER_TABLE on a column if a subquery lies between it and the scope of its table.

    DuckDB also makes subqueries of ANY and of a function in FROM.
    """
    node = column.parent
    while node and node is not scope:
        is_in_from = isinstance(node.parent, exp.Table | exp.Lateral) and node.arg_key == "this"
        if is_in_from or isinstance(node, exp.Select | exp.Values | exp.Any | exp.Unnest):
            column.meta[OUTER_TABLE] = table
        node = node.parent


def _combined(node: exp.SetOperation, left: SqlType, right: SqlType) -> SqlType:
    """Return the type of a set operation's column.

    EXCEPT and INTERSECT return values of their left side, with its padding.
    """
    both = common((left, right))
    is_left = not isinstance(node, exp.Union) and both.family is left.family is Family.CHAR
    return left if is_left else both


def _bounded(fields: Sequence[Field]) -> Sequence[Field]:
    if len(fields) > _MAX_FIELDS:
        raise StatementError(f"a query or a join has more than {_MAX_FIELDS} columns")
    return fields


def _visible(fields: Sequence[Field], table: str) -> list[Field]:
    return [each for each in fields if (each.table == table if table else not each.is_merged)]


def _renamed(fields: Sequence[Field], node: exp.Expr) -> Sequence[Field]:
    if not (table := fold(node.alias_or_name)):
        return fields
    return [
        Field(name or field.name, field.type if field else SqlType(), table)
        for field, name in zip_longest(_visible(fields, ""), node.alias_column_names)
    ]


def _merged(left: Sequence[Field], right: Sequence[Field], join: exp.Join) -> list[Field]:
    """The columns of a join. Those of USING or NATURAL come first, and once."""
    names = [fold(each.name) for each in join.args.get("using") or ()]
    if join.method == "NATURAL":
        shared = {fold(each.name) for each in right}
        names = [fold(each.name) for each in _visible(left, "") if fold(each.name) in shared]
    both = [*left, *right]
    groups = [[each for each in both if fold(each.name) == name] for name in names]
    return [
        *(Field(group[0].name, common(each.type for each in group)) for group in groups if group),
        *(replace(each, is_merged=True) if fold(each.name) in names else each for each in both),
    ]
