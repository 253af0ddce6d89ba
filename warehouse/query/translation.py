"""Translates a Redshift statement into DuckDB's SQL. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from sqlglot import exp
from sqlglot.tokenizer_core import TokenType

from warehouse.query import (
    coercion,
    correlation,
    dialect,
    formulas,
    padding,
    parameters,
    parser,
    trailing_blanks,
)
from warehouse.query.databases import DEFAULT_SCHEMA
from warehouse.query.errors import StatementError
from warehouse.query.inference import Field, FieldsOf, Inference
from warehouse.query.resolution import Resolved, Scope, resolve

_CHANGES_ROWS: Final = (exp.Insert, exp.Update, exp.Delete, exp.Merge)
_WRITES: Final = (*_CHANGES_ROWS, exp.TruncateTable, exp.Create, exp.Drop, exp.Alter)
_MAX_COPIED_NODES: Final = 5000
"""The size limit of an expression that a rewrite duplicates.

Each nested average doubles the tree.
"""
_OBJECTS: Final = ("TABLE", "VIEW", "SCHEMA")
_STORAGE_HINTS: Final = (
    *(exp.DistStyleProperty, exp.DistKeyProperty, exp.SortKeyProperty, exp.BackupProperty),
    *(exp.PrimaryKey, exp.ForeignKey, exp.UniqueColumnConstraint, exp.PrimaryKeyColumnConstraint),
    *(exp.Reference, exp.EncodeColumnConstraint),
)
"""The clauses that are dropped because they change no result. Redshift does not enforce keys."""


class Outcome(Enum):
    """The kind of result that a statement returns."""

    ROWS = auto()
    PLAN = auto()
    COUNT = auto()
    """The number of rows that the statement changed."""
    NOTHING = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Translated:
    """A parsed statement whose names are resolved to DuckDB's, and from which `to_sql` generates
    SQL.
    """

    tree: exp.Expr
    outcome: Outcome
    parameters: Mapping[str, str]
    """The user's name of each parameter, by its name in `tree`."""
    uses: Resolved
    reads_rows: bool
    """Whether the statement runs a query or changes rows."""

    @property
    def is_removal(self) -> bool:
        """Whether the statement is a DROP or a TRUNCATE, which only frees space."""
        return isinstance(self.tree, exp.Drop | exp.TruncateTable)

    @property
    def commits(self) -> bool:
        """Whether the statement commits its transaction, as TRUNCATE does on Redshift."""
        return isinstance(self.tree, exp.TruncateTable)

    def to_sql(self, fields_of: FieldsOf, values: Mapping[str, str]) -> tuple[str, Sequence[Field]]:
        """Generate DuckDB's SQL, and return it with the columns that the statement returns or
        defines.

        Call this only once. Raises StatementError.
        """
        try:
            trailing_blanks.expand_stars(self.tree, fields_of)
            types = Inference(self.tree, fields_of)
            if self.outcome is Outcome.ROWS:
                formulas.add_columns(self.tree, types)
            coercion.apply(self.tree, types, values)
            if isinstance(self.tree, exp.Create | exp.Alter) and self.tree.kind == "TABLE":
                fields = types.defined(self.tree)
                padding.refuse_mixed(each.type for each in fields)
            else:
                fields = types.outputs(self.tree)
            tree = trailing_blanks.ignore(padding.pad_result(self.tree, types), fields_of)
            correlation.add_checks(tree)
            return dialect.generate(tree), fields
        except RecursionError:
            raise StatementError("the statement is nested too deeply") from None


def translate(sql: str, scope: Scope, values: Mapping[str, str]) -> Translated:
    """Parse a Redshift statement and resolve its names.

    `values` are the values of its parameters. Raises StatementError.
    """
    tokens = parser.tokenize(sql)
    is_explain = tokens[0].token_type is TokenType.COMMAND and tokens[0].text.upper() == "EXPLAIN"
    if is_explain:  # the tokenizer has left the rest as one string
        sql = tokens[-1].text if len(tokens) > 1 else ""
        tokens = parser.tokenize(sql)
    try:
        tree = _normalized(parser.parse(tokens, sql))
        if isinstance(tree, exp.Query):
            outcome = Outcome.PLAN if is_explain else Outcome.ROWS
        elif is_explain:
            raise StatementError("EXPLAIN is supported for queries, without options")
        elif isinstance(tree, _WRITES):
            outcome = Outcome.COUNT if isinstance(tree, _CHANGES_ROWS) else Outcome.NOTHING
        else:
            raise StatementError(f"this {tokens[0].text.upper()[:40]} statement is not supported")
        return _translate(tree, outcome, scope, values)
    except RecursionError:
        raise StatementError("the statement is nested too deeply") from None


def _translate(
    tree: exp.Expr, outcome: Outcome, scope: Scope, values: Mapping[str, str]
) -> Translated:
    targets = _targets(tree)
    for select in tree.find_all(exp.Select):
        _check_sort_names(select)
        select.set("expressions", [_labelled(each) for each in select.expressions])
    for call in reversed(list(tree.find_all(exp.Anonymous, exp.CurrentSchema, exp.CurrentCatalog))):
        _rewrite_call(call, scope)
    names = parameters.bind(tree, values)
    uses = resolve(tree, targets, scope)
    if uses.system_views and tree.args.get("kind") == "VIEW":
        raise StatementError("a view cannot be defined on a system view")
    fills_table = tree.args.get("kind") == "TABLE" and tree.expression is not None
    dialect.check(tree)
    return Translated(
        tree=tree,
        outcome=outcome,
        parameters=names,
        uses=uses,
        reads_rows=fills_table or outcome is not Outcome.NOTHING,
    )


def _normalized(tree: exp.Expr) -> exp.Expr:
    """Rewrite equivalent Redshift syntax into one form, and lower-case the unquoted names."""
    if isinstance(tree, exp.Select) and (into := tree.args.get("into")):
        temporary = [exp.TemporaryProperty()] if into.pop().args.get("temporary") else []
        properties = exp.Properties(expressions=temporary)
        tree = exp.Create(this=into.this, kind="TABLE", expression=tree, properties=properties)
    if isinstance(tree, exp.Delete) and not tree.this and len(tree.args.get("tables") or ()) == 1:
        tree.set("this", tree.args.pop("tables")[0])
    for insert in tree.find_all(exp.Insert) if isinstance(tree, exp.Merge) else ():
        row = insert.this  # without a list of columns, VALUES (...) is parsed as a call
        if (
            isinstance(row, exp.Tuple)
            and (call := row.find(exp.Anonymous))
            and call.name.upper() == "VALUES"
        ):
            insert.set("this", None)
            insert.set("expression", exp.Tuple(expressions=call.expressions))
    if isinstance(tree, exp.Create | exp.Alter):
        tree.set("no_schema_binding", None)  # every view of DuckDB is bound late
        for hint in list(tree.find_all(*_STORAGE_HINTS)):
            is_wrapped = isinstance(hint.parent, exp.ColumnConstraint | exp.Constraint)
            (hint.parent if hint.parent and is_wrapped else hint).pop()
    if isinstance(tree, exp.Create) and _table_of(tree.this).name.startswith("#"):
        tree.set("properties", exp.Properties(expressions=[exp.TemporaryProperty()]))
    for name in tree.find_all(exp.Identifier):
        if not name.quoted:
            name.set("this", name.name.encode().lower().decode())
    return tree


def _targets(tree: exp.Expr) -> list[exp.Table]:
    """Return the tables, views or schemas that a statement changes."""
    for nested in tree.find_all(*_WRITES):
        if nested is not tree and not isinstance(nested.parent, exp.When | exp.Alter):
            raise StatementError("a statement cannot contain another one that writes")
    if isinstance(tree, exp.Create | exp.Drop | exp.Alter) and tree.args["kind"] not in _OBJECTS:
        raise StatementError(f"{tree.key.upper()} {tree.args['kind']} is not supported")
    if isinstance(tree, exp.Drop):
        return [_table_of(each) for each in tree.args.get("tables") or ()]
    if isinstance(tree, exp.TruncateTable):
        return [_table_of(each) for each in tree.expressions]
    return [_table_of(tree.this)] if isinstance(tree, _WRITES) else []


def _table_of(node: object) -> exp.Table:
    table = node.this if isinstance(node, exp.Schema) else node
    if not isinstance(table, exp.Table) or isinstance(table.this, exp.Func):
        raise StatementError("syntax error: the statement needs the name of a table")
    return table


def _labelled(column: exp.Expr) -> exp.Expr:
    """Alias a result column with the name that Redshift gives it. DuckDB would use its SQL text."""
    if isinstance(column, exp.Alias | exp.Column | exp.Star):
        return column
    return exp.Alias(this=column, alias=exp.to_identifier(_label(column), quoted=True))


def _label(node: exp.Expr) -> str:
    match node:
        case exp.Column() | exp.Anonymous():
            return node.name if isinstance(node, exp.Column) else node.name.lower()
        case exp.Cast() | exp.Paren() | exp.Window() | exp.WithinGroup() | exp.Filter():
            return _label(node.this)
        case exp.GroupConcat():
            return "listagg"
        case exp.Count() | exp.Substring() | exp.Case() | exp.Exists():
            return node.key
    return "?column?"


def _check_sort_names(select: exp.Select) -> None:
    """Refuse an ORDER BY name that PostgreSQL and DuckDB would resolve differently.

    PostgreSQL names a CASE after its ELSE, and a subquery after its column. ORDER BY would take
    that name for the result there, and for the table's column here.
    """
    if not (order := select.args.get("order")) or select.is_star:
        return
    names = set(map(_inherited_name, select.expressions))
    names -= {each.alias or _label(each) for each in select.expressions}
    for key in (each.this.unnest() for each in order.expressions):
        if isinstance(key, exp.Column) and not key.table and key.name in names:
            raise StatementError(f'ORDER BY "{key.name}" is ambiguous; name the result with AS')


def _inherited_name(node: exp.Expr) -> str:
    match node:
        case exp.Cast() | exp.Paren() | exp.Subquery() if not node.alias:
            return _inherited_name(node.this)
        case exp.Case() if node.args.get("default"):
            return _inherited_name(node.args["default"])
        case exp.Select() if node.expressions:
            return _inherited_name(node.expressions[0])
    return node.alias or _label(node)


def _rewrite_call(call: exp.Expr, scope: Scope) -> None:
    """Rewrite a call that depends on the scope or on its window, such as current_database() or
    AVG.
    """
    name = call.name.lower() if isinstance(call, exp.Anonymous) else call.key
    if name in ("current_database", "currentcatalog"):
        call.replace(exp.Literal.string(scope.current.name))
    elif name in ("current_schema", "currentschema"):
        call.replace(exp.Literal.string(DEFAULT_SCHEMA))
    elif name in ("avg", "ratio_to_report") and len(call.expressions) == 1:
        whole = call
        while isinstance(whole.parent, exp.Filter | exp.Window) and whole.arg_key == "this":
            whole = whole.parent
        if sum(1 for _ in whole.walk()) > _MAX_COPIED_NODES:
            raise StatementError(f"the argument of {name.upper()} is too complex")
        call.set("this", "sum")
        total = whole.copy()
        if name == "avg":  # so the average of integers is an integer, as in Redshift
            call.set("this", "count")
            quotient = exp.Div(this=total, expression=_null_if_zero(whole.copy()))
        else:
            share = exp.Cast(this=call.expressions[0].copy(), to=exp.DType.DOUBLE.into_expr())
            quotient = exp.Div(this=share, expression=_null_if_zero(total))
        whole.replace(exp.Paren(this=quotient))


def _null_if_zero(value: exp.Expr) -> exp.Expr:
    return exp.Anonymous(this="nullif", expressions=[value, exp.Literal.number(0)])
