"""Gives CHAR values their trailing blanks, which DuckDB's values lack. Pure.

`result_types` pads a column of one length. In one that mixes lengths, each value is padded where
its length is known, and the query goes on grouping and sorting by the value without padding.
Where that place is out of reach, as for `coalesce(code, 'none')` in a subquery, every value but
the constants is padded.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from sqlglot import exp

from warehouse.query.dialect import Converted, generate
from warehouse.query.errors import StatementError, failing
from warehouse.query.inference import TYPE, Inference, is_star
from warehouse.query.sql_types import Family, SqlType, alternatives, operation
from warehouse.replica.names import fold

TRIMMED: Final = "rtrim({0}, ' ')"
MEETS: Final = "meets_constants"
"""The `meta` key, on a CHAR(n) expression, of the constants that it is combined with in one
column.
"""
_SPARES: Final = "spares_constants"
_UNKNOWN: Final = (
    "the padding of a CHAR that is combined with other strings is unknown here; "
    "cast the combination to VARCHAR or to one CHAR(n)"
)
CHOICES: Final = ("case", "coalesce", "nvl", "isnull", "nvl2", "decode")
"""The expressions that return one of their `alternatives` without comparing them."""
_OF_GROUP: Final = "CASE WHEN ({0}) IS NOT NULL THEN any_value({1}) END"
"""SQL for the padded value `{1}` of the group key `{0}`, or NULL where ROLLUP makes the key
NULL.
"""


def pad(node: exp.Expr, types: Inference) -> bool:
    """Pad a CHAR expression in place. Returns False if the length of some values is unknown."""
    kind = types.type_of(node)
    choice = node.unnest()
    if kind.length:
        wrap(node, _padded(kind.length))
    elif _is_trimmed(node):
        node.replace(node.expressions[0])
    elif kind.family is Family.CHAR and operation(choice) in CHOICES:
        is_known = [pad(each, types) for each in alternatives(choice)]
        return all(is_known)
    elif kind.other_length:
        sql = f"CASE WHEN {_among(kind.constants)} THEN {{0}} ELSE {_padded(kind.other_length)} END"
        wrap(node, sql).meta[_SPARES] = kind.constants
    elif kind.family is Family.CHAR:
        refuse_mixed([kind])
        return False
    return True


def pad_result(query: exp.Expr, types: Inference) -> exp.Expr:
    """Return the query with padding in the CHAR columns that mix lengths.

    The given tree is consumed.
    """
    places = [at for at, x in enumerate(types.outputs(query)) if _varies(x.type)]
    query = _query(query, places, types) if places else query
    spared = {text for node in query.walk() for text in node.meta.get(_SPARES, ())}
    for node in list(query.walk()) if spared else ():
        if ambiguous := spared.intersection(node.meta.get(MEETS, ())):
            sql = f"CASE WHEN {_among(ambiguous)} THEN {failing(_UNKNOWN, '{0}')} ELSE {{0}} END"
            wrap(node, sql)
    return query


def refuse_mixed(kinds: Iterable[SqlType]) -> None:
    """Raise StatementError if values of these types would lose their padding."""
    if any(each.is_mixed or each.other_length for each in kinds):
        raise StatementError(_UNKNOWN)


def _padded(length: int) -> str:
    return f"rpad({{0}}, greatest({length}, length({{0}}))::INTEGER, ' ')"


def _among(constants: Iterable[str]) -> str:
    listed = ", ".join(generate(exp.Literal.string(each)) for each in sorted(constants))
    return "({0}) IN (" + listed.replace("{", "{{").replace("}", "}}") + ")"


def wrap(node: exp.Expr, template: str) -> Converted:
    """Replace a node by an SQL template around it, of the same type and name."""
    wrapped = _sql(template)
    wrapped.meta[TYPE] = node.meta[TYPE]
    is_named = isinstance(node, exp.Column) and isinstance(node.parent, exp.Select)
    node.replace(exp.Alias(this=wrapped, alias=node.this.copy()) if is_named else wrapped)
    wrapped.append("expressions", node)
    return wrapped


def _is_trimmed(node: exp.Expr) -> bool:
    """Whether the node is a string whose trailing blanks are trimmed because it is used with a
    CHAR.
    """
    return isinstance(node, Converted) and node.args["to_sql"] == TRIMMED.format


def _varies(kind: SqlType) -> bool:
    return kind.family is Family.CHAR and not kind.length


def _from_outside(query: exp.Expr, places: Sequence[int], types: Inference) -> exp.Expr:
    """Wrap the query in an outer SELECT that pads the columns at the indexes `places`."""
    fields = types.outputs(query)
    if not all(each.name for each in fields):
        refuse_mixed(each.type for each in fields)
        return query
    columns = [exp.column(f"column {at}") for at in range(len(fields))]
    alias = exp.TableAlias(this=exp.to_identifier("u"), columns=[x.this.copy() for x in columns])
    items = [column.as_(field.name) for column, field in zip(columns, fields, strict=True)]
    for place in places:
        items[place].this.meta[TYPE] = fields[place].type
        pad(items[place].this, types)
    return exp.Select(expressions=items, from_=exp.From(this=exp.Subquery(this=query, alias=alias)))


def _query(query: exp.Expr, places: Sequence[int], types: Inference) -> exp.Expr:
    if isinstance(query, exp.Union):
        return _union(query, places, types)
    if isinstance(query, exp.Subquery) and not query.args.get("order"):
        query.set("this", _query(query.this, places, types))
    elif isinstance(query, exp.Select) and not _needs_star(query, places, types):
        _select(query, places, types)
    else:
        return _from_outside(query, places, types)
    return query


def _needs_star(query: exp.Select, places: Sequence[int], types: Inference) -> bool:
    """Whether a `*` includes a column to be padded, or hides what the query sorts or groups by."""
    if not any(map(is_star, query.expressions)):
        return False
    listed = sum(_varies(types.type_of(each)) for each in query.expressions)
    has_positions = any(each.is_int for each in keys_of(query))
    return listed < len(places) or has_positions or bool(query.args.get("distinct"))


def _union(query: exp.Union, places: Sequence[int], types: Inference) -> exp.Expr:
    names = [each.name for each in types.outputs(query)]
    numbers = {fold(name): at for at, name in enumerate(names)}
    numbers |= {str(at + 1): at for at in range(len(names))}
    order = [each.this for each in (query.args.get("order") or exp.Order()).expressions]
    is_plain = (isinstance(x, exp.Column | exp.Literal) and fold(x.name) in numbers for x in order)
    if not all(names) or not all(is_plain):
        return _from_outside(query, places, types)
    for side in ("this", "expression"):
        query.set(side, _query(query.args[side], places, types))
    if not order and not query.args.get("distinct"):
        return query
    columns = [exp.column(f"column {at}") for at in range(len(names))]
    keys = [_sql(TRIMMED if at in places else "{0}", x.copy()) for at, x in enumerate(columns)]
    for each in order:
        each.replace(keys[numbers[fold(each.name)]].copy())
    alias = exp.TableAlias(this=exp.to_identifier("u"), columns=[x.this.copy() for x in columns])
    return exp.Select(
        expressions=[each.as_(name) for each, name in zip(columns, names, strict=True)],
        distinct=exp.Distinct(on=exp.Tuple(expressions=keys)) if query.args["distinct"] else None,
        from_=exp.From(this=exp.Subquery(this=query, alias=alias)),
        **{name: query.args.pop(name, None) for name in ("order", "limit", "offset")},
    )


def _select(query: exp.Select, places: Sequence[int], types: Inference) -> None:
    items = query.expressions[:]
    distinct = query.args.get("distinct")
    if any(map(is_star, items)):  # the items' positions are not those of the columns
        places = [at for at, x in enumerate(items) if _varies(types.type_of(x))]
    if distinct and not distinct.args.get("on"):
        distinct.set("on", exp.Tuple(expressions=[exp.convert(at + 1) for at in range(len(items))]))
    for place, item in enumerate(items):
        is_char = types.type_of(item).family is Family.CHAR or _is_trimmed(item.unalias())
        if place not in places or not is_char:
            continue
        plain, value = item.unalias(), exp.Paren(this=item.unalias().copy())
        for each in _references(query, item, place, types):
            each.replace(plain.copy())
        grouped = [(each, each.copy()) for each in _grouped(value.this, query)]
        pad(value.this, types)
        for padded, key in grouped:
            if _varies(types.type_of(key)):
                padded.replace(_sql(_OF_GROUP, key, padded.copy()))
        item.replace(exp.Alias(this=value, alias=exp.to_identifier(item.alias_or_name)))


def keys_of(
    query: exp.Expr, clauses: Sequence[str] = ("order", "distinct", "group")
) -> list[exp.Expr]:
    """What a query sorts or groups by."""
    lists = (exp.Order, exp.Ordered, exp.Distinct, exp.Group, exp.Tuple, exp.Paren)
    kinds = (*lists, exp.Rollup, exp.Cube, exp.GroupingSets)
    roots = filter(None, map(query.args.get, clauses))
    nodes = (node for each in roots for node in each.walk(prune=lambda x: not isinstance(x, kinds)))
    return [each for each in nodes if not isinstance(each, kinds)]


def _references(query: exp.Select, item: exp.Expr, place: int, types: Inference) -> list[exp.Expr]:
    """Return the nodes that refer to an item of the select list by its position or name."""
    name = fold(item.alias_or_name)
    if any(fold(each.name) in (name, "") for each in types.inputs(query)):  # it hides the alias
        used = keys_of(query, ("order", "distinct"))
    else:
        used = [each for each in query.find_all(exp.Column) if each.parent_select is query]
    return [
        *(x for x in used if isinstance(x, exp.Column) and not x.table and fold(x.name) == name),
        *(each for each in keys_of(query) if each == exp.convert(place + 1)),
    ]


def _grouped(node: exp.Expr, query: exp.Select) -> list[exp.Expr]:
    """Return the conditional expressions (`CHOICES`, such as CASE) that a node may evaluate to and
    that the query groups by.
    """
    if operation(node := node.unnest()) not in CHOICES:
        return []
    if outline(node) in map(outline, keys_of(query, ["group"])):
        return [node]
    return [found for each in alternatives(node) for found in _grouped(each, query)]


def is_group_key(node: exp.Expr, query: exp.Select) -> bool:
    """Whether the query may group by the expression, also by its position or name."""
    keys = keys_of(query, ["group"])
    names = {fold(each.name) for each in keys if isinstance(each, exp.Column | exp.Literal)}
    for number, item in enumerate(query.expressions, 1):
        if names & {str(number), fold(item.alias)}:
            keys.append(item.unalias())
    return outline(node) in map(outline, keys)


def outline(node: exp.Expr) -> list[str]:
    """Return a normalized form of an expression, which ignores qualifiers, case and parentheses."""
    parts = (x for x in node.dfs() if not isinstance(x, exp.Identifier | exp.Paren))
    return [fold(x.name) if isinstance(x, exp.Column) else operation(x) for x in parts]


def _sql(template: str, *operands: exp.Expr) -> Converted:
    return Converted(to_sql=template.format, expressions=list(operands))
