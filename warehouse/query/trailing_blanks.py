"""Makes VARCHARs that differ only in trailing blanks equal, as they are in Redshift. Pure.

`coercion` trims the operands of comparisons. Here the keys that a query groups, sorts or removes
duplicates by are trimmed, while the values that it returns keep their blanks. Where one expression
is both key and result, as in EXCEPT, a value with a trailing blank fails the statement.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from sqlglot import exp

from warehouse.query.dialect import Converted
from warehouse.query.errors import StatementError, failing
from warehouse.query.inference import (
    OUTER_TABLE,
    TYPE,
    Field,
    FieldsOf,
    Inference,
    is_star,
    rows_of,
    scopes,
)
from warehouse.query.padding import TRIMMED, keys_of, outline, wrap
from warehouse.query.sql_types import Family, operation
from warehouse.replica.names import fold

_MAX_COPIED_NODES: Final = 50_000
_AGGREGATES: Final = frozenset(
    """any_value approxdistinct arg_max arg_min array_agg bit_and bit_or bool_and bool_or corr count
    covar_pop covar_samp groupconcat listagg max median min mode percentile_cont percentile_disc
    quantile_cont quantile_disc stddev stddev_pop stddev_samp sum var_pop var_samp
    variance""".split()
)
_AROUND_CALLS: Final = (exp.Filter, exp.WithinGroup, exp.IgnoreNulls, exp.RespectNulls)
_HAS_BLANK: Final = "ends_with({0}, ' ')"
_UNPADDED: Final = frozenset({Family.LITERAL, Family.TEXT})
_OF_GROUP: Final = f"CASE WHEN {TRIMMED} IS NOT NULL THEN min({{0}}) END"
"""SQL for one value of a group whose key is trimmed, or NULL where ROLLUP makes the key NULL."""


def expand_stars(tree: exp.Expr, fields_of: FieldsOf) -> None:
    """List the columns of each `*` that has a VARCHAR which is compared. Call this first."""
    types = Inference(tree, fields_of)
    for query in reversed(list(tree.find_all(exp.Select))):
        stars = list(filter(is_star, query.expressions))
        for star in stars if stars and _compares_rows(query) else ():
            fields = types.of_star(query, star)
            if any(map(_is_varchar, fields)):
                star.replace(_columns(star, fields))


def ignore(tree: exp.Expr, fields_of: FieldsOf) -> exp.Expr:
    """Return the statement with trimmed keys. The given tree, already converted, is consumed.

    Raises StatementError.
    """
    keys, root = _Keys(Inference(tree, fields_of)), exp.Paren(this=tree)
    for node in list(tree.walk())[::-1]:  # operands first, because their SQL is repeated
        keys.visit(node)
    result: exp.Expr = root.this.pop()
    return result


class _Keys:
    def __init__(self, types: Inference) -> None:
        self._types = types
        self._copied_nodes = 0

    def visit(self, node: exp.Expr) -> None:
        """Trim or check the VARCHARs by which a node groups, sorts, joins or removes duplicates."""
        if isinstance(node, exp.Select):
            self._join(node)
            self._group(node)
            self._distinct(node)
            self._order(node)
        elif isinstance(node, exp.SetOperation | exp.Subquery):
            self._combine(node)
        elif isinstance(node, exp.Window):
            self._trim([*(node.args.get("partition_by") or ()), *keys_of(node, ["order"])])
        elif isinstance(node, exp.Order) and not isinstance(node.parent, exp.Query | exp.Window):
            self._trim([each.this for each in node.expressions[:-1]])
        elif isinstance(node, exp.ApproxDistinct):
            self._trim([node.this])
        elif isinstance(node, exp.Count) and isinstance(node.this, exp.Distinct):
            self._trim(node.this.expressions[:])
        elif operation(node) in ("groupconcat", "listagg", "array_agg"):
            self._list(node)

    def _is_text(self, node: exp.Expr) -> bool:
        kind = self._types.type_of(node)
        return kind.family is Family.TEXT and not kind.may_be_array

    def _trim(self, nodes: Sequence[exp.Expr]) -> None:
        for node in filter(self._is_text, nodes):
            wrap(node, TRIMMED)

    def _copy(self, node: exp.Expr) -> exp.Expr:
        self._copied_nodes += sum(1 for _ in node.walk())
        if self._copied_nodes > _MAX_COPIED_NODES:
            raise StatementError("the statement is nested too deeply")
        return node.copy()

    def _trim_key(self, key: exp.Expr, value: exp.Expr) -> None:
        """Trim a key that is `value`, or is the position or name of that result column."""
        if not self._is_text(value):
            return
        if key is not value and "random" in map(operation, value.walk()):  # a copy would differ
            wrap(value, _checked("a random key"))
        else:
            self._trim([key if key is value else key.replace(self._copy(value))])

    def _order(self, query: exp.Select) -> None:
        # Rows that are equal in the last key may come in any order.
        for each in (query.args.get("order") or exp.Order()).expressions[:-1]:
            self._trim_key(each.this, _result(query, each.this))

    def _distinct(self, query: exp.Select) -> None:
        distinct, items = query.args.get("distinct"), query.expressions
        if not distinct:
            return
        if not distinct.args.get("on") and any(map(self._is_text, items)):
            count = len(self._types.outputs(query))
            distinct.set("on", exp.Tuple(expressions=[exp.convert(n + 1) for n in range(count)]))
        for key in keys_of(query, ["distinct"]):
            self._trim_key(key, _result(query, key))

    def _group(self, query: exp.Select) -> None:
        if not (group := query.args.get("group")):
            return
        inputs = {fold(each.name) for each in self._types.inputs(query)}
        keys = [(key, _result(query, key, inputs)) for key in keys_of(query, ["group"])]
        if group.args.get("all"):
            items = (each.unalias() for each in query.expressions)
            keys = [(x, x) for x in items if not any(map(_is_aggregate, x.walk()))]
        texts = [value for _, value in keys if self._is_text(value)]
        if not texts:
            return
        if group.args.get("all") or _needs_exact_keys(query, texts, inputs):
            for value in texts:
                sql = f"count(CASE WHEN {_HAS_BLANK} THEN {_refusal('this GROUP BY')} END) = 0"
                check = Converted(to_sql=sql.format, expressions=[self._copy(value)])
                query.having(check, copy=False)
            return
        outlines = [outline(value) for _, value in keys]
        uses = list(filter(self._is_text, _uses(query, outlines)))
        for key, value in keys:
            self._trim_key(key, value)
        for use in uses:
            is_flag = use.parent is not None and operation(use.parent) == "grouping"
            wrap(use, TRIMMED if is_flag else _OF_GROUP)

    def _list(self, call: exp.Expr) -> None:
        """Check the values of LISTAGG(DISTINCT), and its sort key, which must stay the same."""
        distinct = call.find(exp.Distinct)
        if not distinct or call not in (
            distinct.parent,
            distinct.parent and distinct.parent.parent,
        ):
            return
        whole = call.parent if isinstance(call.parent, exp.WithinGroup) else call
        keys = [each.this for each in whole.find_all(exp.Ordered)]
        for node in filter(self._is_text, (*distinct.expressions[:1], *keys)):
            wrap(node, _checked("a list of DISTINCT values"))

    def _combine(self, query: exp.SetOperation | exp.Subquery) -> None:
        """Handle a set operation, or the ORDER BY that follows a query in parentheses."""
        is_sorted = len((query.args.get("order") or exp.Order()).expressions) > 1
        parent = query.parent
        is_inner = isinstance(parent, exp.SetOperation) and parent.args.get("distinct")
        is_distinct = bool(query.args.get("distinct"))
        is_union = is_distinct and isinstance(query, exp.Union) and not _is_recursive(query)
        if (is_union and is_inner) or not (is_sorted or is_distinct or _subtracts(query)):
            return
        fields = self._types.outputs(query)
        if not any(map(_is_varchar, fields)):
            return
        has_names = all(each.name for each in fields)
        if _subtracts(query) or (is_distinct and not (is_union and has_names)):
            for row in rows_of(query):
                for value, field in zip(row, fields, strict=False):
                    if _is_varchar(field) and self._types.type_of(value).family in _UNPADDED:
                        wrap(value, _checked(f"this {query.key.upper()}"))
        elif is_union or has_names:
            outer = _selecting_from(query, fields)
            outer.set("distinct", exp.Distinct() if is_union else None)
            self._distinct(outer)
            self._order(outer)

    def _join(self, query: exp.Select) -> None:
        """Check the VARCHAR columns of USING and NATURAL, in a subquery around their table."""
        if not any(x.args.get("using") or x.method for x in query.find_all(exp.Join)):
            return
        merged = [x for x in self._types.inputs(query) if x.is_merged and _is_varchar(x)]
        for table in list(_tables(query)) if merged else ():
            alias = fold(table.alias_or_name)
            own = {each.name for each in self._types.outputs(table)}
            names = {x.name for x in merged if x.table == alias and (alias or x.name in own)}
            sql = _checked("a join with USING or NATURAL")
            checked = [
                exp.Alias(
                    this=Converted(to_sql=sql.format, expressions=[exp.column(name)]),
                    alias=exp.to_identifier(name),
                )
                for name in sorted(names)
            ]
            if checked:
                inner = exp.Select(expressions=[exp.Star(replace=checked)])
                named = exp.TableAlias(this=exp.to_identifier(alias)) if alias else None
                joins = table.args.pop("joins", None)
                table.replace(exp.Subquery(this=inner, alias=named, joins=joins))
                inner.set("from_", exp.From(this=table))


def _refusal(place: str) -> str:
    return failing(f"{place} cannot ignore the trailing blanks of a VARCHAR; use RTRIM", "{0}")


def _checked(place: str) -> str:
    """Return the SQL template of a value that fails the statement if it ends in a blank."""
    return f"CASE WHEN {_HAS_BLANK} THEN {_refusal(place)} ELSE {{0}} END"


def _is_varchar(field: Field) -> bool:
    return field.type.family in _UNPADDED and not field.type.may_be_array


def _compares_rows(query: exp.Select) -> bool:
    """Whether a query's result columns may be compared, by the query or by what contains it."""
    if query.args.get("distinct") or query.args.get("group"):
        return True
    node = query.parent
    while isinstance(node, exp.Subquery | exp.Paren):
        node = node.parent
    is_operand = isinstance(node, exp.Predicate | exp.Case | exp.Anonymous | exp.Any | exp.All)
    return (
        isinstance(node, exp.SetOperation)
        or (is_operand and not isinstance(node, exp.Exists))
        or any(each.is_int for each in keys_of(query, ["order"])[:-1])
    )


def _columns(star: exp.Expr, fields: Sequence[Field]) -> list[exp.Column]:
    options = {x: y for x, y in (star.find(exp.Star) or star).args.items() if y}
    excluded = {fold(each.name) for each in options.pop("except_", ())}
    names = [(each.name, each.table or None) for each in fields if fold(each.name) not in excluded]
    if options or not all(name for name, _ in names) or len(set(names)) < len(names):
        raise StatementError("the columns of * are compared here; list them, under distinct names")
    return [exp.column(*each) for each in names]


def _result(query: exp.Select, key: exp.Expr, hiding: set[str] | None = None) -> exp.Expr:
    """Return the result column that a key gives by its position, or by a name that is not in
    `hiding`. Return any other key as it is.
    """
    items: list[exp.Expr] = query.expressions
    if isinstance(key, exp.Literal) and key.is_int:
        position = int(key.to_py())
        before = items[:position]
        is_known = 0 < position <= len(items) and not any(map(is_star, before))
        return before[-1].unalias() if is_known else key
    if isinstance(key, exp.Column) and not key.table and fold(key.name) not in (hiding or ()):
        named = (x.unalias() for x in items if fold(x.alias_or_name) == fold(key.name))
        return next(named, key)
    return key


def _is_aggregate(node: exp.Expr) -> bool:
    """Whether the node is an aggregate of groups, or its FILTER or WITHIN GROUP."""
    call = whole = node
    while isinstance(call, _AROUND_CALLS):
        call = call.this
    while isinstance(whole.parent, _AROUND_CALLS) and whole.arg_key == "this":
        whole = whole.parent
    is_window = isinstance(whole.parent, exp.Window) and whole.arg_key == "this"
    return operation(call) in _AGGREGATES and not is_window


def _after_grouping(query: exp.Select) -> list[exp.Expr]:
    clauses = map(query.args.get, ("having", "qualify", "order", "distinct"))
    return [*query.expressions, *(query.args.get("windows") or ()), *filter(None, clauses)]


def _uses(query: exp.Select, keys: Sequence[list[str]]) -> Iterator[exp.Expr]:
    """Yield the expressions that read one of a query's group keys, given by their outlines."""
    by_name = [
        key for key in keys_of(query, ["order", "distinct"]) if _result(query, key) is not key
    ]
    skipped, heads = set(map(id, by_name)), {key[0] for key in keys}
    pending = _after_grouping(query)
    while pending:
        node = pending.pop()
        if id(node) in skipped or isinstance(node, exp.Query) or _is_aggregate(node):
            continue
        head = fold(node.name) if isinstance(node, exp.Column) else operation(node)
        if head in heads and outline(node) in keys:
            yield node
        else:
            pending += node.iter_expressions()


def _needs_exact_keys(query: exp.Select, texts: Sequence[exp.Expr], inputs: set[str]) -> bool:
    """Whether a VARCHAR group key is read where it cannot become an aggregate: by a subquery, or
    by its alias before the rows are grouped. A random or nested one cannot be repeated.
    """
    nodes = [node for each in texts for node in each.walk()]
    if any(isinstance(each, exp.Query) or operation(each) == "random" for each in nodes):
        return True
    read = {fold(each.name) for each in nodes if isinstance(each, exp.Column)}
    aliases = {fold(each.alias) for each in query.expressions} - inputs
    keys = set(map(id, keys_of(query)))
    for column in query.find_all(exp.Column):
        scope, clause = next(((x, y) for x, y in scopes(column) if x is query), (None, None))
        if scope is None or id(column) in keys or clause is None:
            continue
        is_late = clause.arg_key in ("having", "qualify", "order")
        if fold(column.name) in aliases and not column.table and not is_late:
            return True
        is_outer = OUTER_TABLE in column.meta and column.parent_select is not query
        if is_outer and fold(column.name) in read and (is_late or clause.arg_key == "expressions"):
            return True
    return False


def _subtracts(query: exp.Expr) -> bool:
    return isinstance(query, exp.Except | exp.Intersect)


def _is_recursive(union: exp.Union) -> bool:
    cte = union.find_ancestor(exp.CTE)
    return cte is not None and any(
        x.name == cte.alias and not x.db for x in union.find_all(exp.Table)
    )


def _selecting_from(query: exp.Expr, fields: Sequence[Field]) -> exp.Select:
    """Replace a query by a SELECT of all its columns, which takes over its order and limits."""
    columns = [exp.column(f"column {at}") for at in range(len(fields))]
    for column, field in zip(columns, fields, strict=True):
        column.meta[TYPE] = field.type
    alias = exp.TableAlias(this=exp.to_identifier("u"), columns=[x.this.copy() for x in columns])
    outer = exp.Select(
        expressions=[column.as_(x.name) for column, x in zip(columns, fields, strict=True)],
        **{name: query.args.pop(name, None) for name in ("order", "limit", "offset")},
    )
    query.replace(outer)
    outer.set("from_", exp.From(this=exp.Subquery(this=query, alias=alias)))
    return outer


def _tables(node: exp.Expr) -> Iterator[exp.Expr]:
    """Yield the items of a query's FROM, also those of joins in parentheses."""
    clauses = [node.args.get("from_"), *(node.args.get("joins") or ())]
    pending = [each.this for each in clauses if each]
    while pending:
        table = pending.pop()
        pending += (join.this for join in table.args.get("joins") or ())
        is_nested = isinstance(table, exp.Subquery) and not table.alias
        if is_nested and isinstance(table.this, exp.Table | exp.Subquery):
            pending.append(table.this)
        else:
            yield table
