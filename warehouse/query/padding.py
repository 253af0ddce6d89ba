"""Gives CHAR values their trailing blanks, which DuckDB's values lack. Pure.

`result_types` pads a column of one length. In one that mixes lengths, each value is padded where
its length is known, and the query goes on grouping and sorting by the value without padding.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from sqlglot import exp

from warehouse.query.dialect import Converted
from warehouse.query.errors import StatementError
from warehouse.query.inference import Inference, is_star
from warehouse.query.sql_types import Family, SqlType, alternatives, operation
from warehouse.replica.names import fold

TRIMMED: Final = "rtrim({0}, ' ')"
_CHOICES: Final = ("case", "coalesce", "nvl", "isnull", "nvl2", "decode")
"""They return one of their `alternatives` without comparing those."""
_OF_GROUP: Final = "CASE WHEN ({0}) IS NOT NULL THEN any_value({1}) END"
"""ROLLUP makes a key NULL."""


def pad(node: exp.Expr, types: Inference) -> bool:
    """Give a CHAR its padding. False if that is unknown for some of its values."""
    kind = types.type_of(node)
    if kind.length:
        padded = _sql(f"rpad({{0}}, greatest({kind.length}, length({{0}}))::INTEGER, ' ')")
        padded.meta.update(node.meta)
        node.replace(padded)
        padded.append("expressions", node)
    elif kind.family is Family.CHAR:
        choice = node.unnest()
        results = alternatives(choice) if operation(choice) in _CHOICES else []
        if not results:
            _leave_unpadded([kind])
        is_known = [pad(each, types) and not isinstance(each, Converted) for each in results]
        return bool(results) and all(is_known)
    return True


def pad_result(query: exp.Expr, types: Inference) -> exp.Expr:
    """The query with padding in the columns that mix lengths. It uses up the tree."""
    places = [at for at, x in enumerate(types.outputs(query)) if _varies(x.type)]
    return _query(query, places, types) if places else query


def _varies(kind: SqlType) -> bool:
    return kind.family is Family.CHAR and not kind.length


def _leave_unpadded(kinds: Iterable[SqlType]) -> None:
    """Raises StatementError, except for the likes of `coalesce(code, 'none')`, which are common."""
    if any(each.is_mixed for each in kinds):
        raise StatementError(
            "the padding of CHAR values of several lengths is unknown here; "
            "cast them to VARCHAR or to one CHAR(n)"
        )


def _query(query: exp.Expr, places: Sequence[int], types: Inference) -> exp.Expr:
    if isinstance(query, exp.Union):
        return _union(query, places, types)
    if isinstance(query, exp.Subquery) and not query.args.get("order"):
        query.set("this", _query(query.this, places, types))
    elif isinstance(query, exp.Select):
        _select(query, places, types)
    else:
        _leave_unpadded(each.type for each in types.outputs(query))
    return query


def _union(query: exp.Union, places: Sequence[int], types: Inference) -> exp.Expr:
    names = [each.name for each in types.outputs(query)]
    numbers = {fold(name): at for at, name in enumerate(names)}
    numbers |= {str(at + 1): at for at in range(len(names))}
    order = [each.this for each in (query.args.get("order") or exp.Order()).expressions]
    is_plain = (isinstance(x, exp.Column | exp.Literal) and fold(x.name) in numbers for x in order)
    if not all(names) or not all(is_plain):
        _leave_unpadded(each.type for each in types.outputs(query))
        return query
    for side in ("this", "expression"):
        branch = query.args[side]
        if branch.is_star or isinstance(branch.unnest(), exp.Except | exp.Intersect):
            _leave_unpadded(each.type for each in types.outputs(query))
        query.set(side, _query(branch, places, types))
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
        _leave_unpadded(each.type for each in types.inputs(query))
        if distinct or any(each.is_int for each in _keys(query)):
            _leave_unpadded(map(types.type_of, items))
            return
        places = [at for at, x in enumerate(items) if _varies(types.type_of(x))]
    if distinct and not distinct.args.get("on"):
        distinct.set("on", exp.Tuple(expressions=[exp.convert(at + 1) for at in range(len(items))]))
    for place, item in enumerate(items):
        if place not in places or types.type_of(item).family is not Family.CHAR:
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


def _keys(
    query: exp.Select, clauses: Sequence[str] = ("order", "distinct", "group")
) -> list[exp.Expr]:
    """What a query sorts or groups by."""
    lists = (exp.Order, exp.Ordered, exp.Distinct, exp.Group, exp.Tuple, exp.Paren)
    kinds = (*lists, exp.Rollup, exp.Cube, exp.GroupingSets)
    roots = filter(None, map(query.args.get, clauses))
    nodes = (node for each in roots for node in each.walk(prune=lambda x: not isinstance(x, kinds)))
    return [each for each in nodes if not isinstance(each, kinds)]


def _references(query: exp.Select, item: exp.Expr, place: int, types: Inference) -> list[exp.Expr]:
    """Where the query uses an item by its position or name."""
    name = fold(item.alias_or_name)
    if any(fold(each.name) in (name, "") for each in types.inputs(query)):  # it hides the alias
        used = _keys(query, ("order", "distinct"))
    else:
        used = [each for each in query.find_all(exp.Column) if each.parent_select is query]
    return [
        *(x for x in used if isinstance(x, exp.Column) and not x.table and fold(x.name) == name),
        *(each for each in _keys(query) if each == exp.convert(place + 1)),
    ]


def _grouped(node: exp.Expr, query: exp.Select) -> list[exp.Expr]:
    """The choices that a node may return and the query groups by."""
    if operation(node := node.unnest()) not in _CHOICES:
        return []
    if _outline(node) in map(_outline, _keys(query, ["group"])):
        return [node]
    return [found for each in alternatives(node) for found in _grouped(each, query)]


def _outline(node: exp.Expr) -> list[str]:
    """The same for two spellings of an expression."""
    parts = (x for x in node.dfs() if not isinstance(x, exp.Identifier | exp.Paren))
    return [fold(x.name) if isinstance(x, exp.Column) else operation(x) for x in parts]


def _sql(template: str, *operands: exp.Expr) -> Converted:
    return Converted(to_sql=template.format, expressions=list(operands))
