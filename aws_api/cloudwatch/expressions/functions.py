"""The operators and functions of metric math that need no access to the store."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import accumulate, pairwise
from typing import Final

from aws_api.cloudwatch.model import Budget, Series, invalid, window_of
from aws_api.wire.errors import AwsError

Value = float | str | Series | list[Series]
"""A value in metric math. An undefined scalar, such as the average of no points, is NaN."""
Points = Mapping[int, float]

_OPERATORS: Final[Mapping[str, Callable[[float, float], float]]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
    "^": math.pow,
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
    **dict.fromkeys(("AND", "&&"), lambda left, right: bool(left and right)),
    **dict.fromkeys(("OR", "||"), lambda left, right: bool(left or right)),
}
_OF_A_POINT: Final[Mapping[str, Callable[[float], float]]] = {
    "ABS": abs,
    "CEIL": math.ceil,
    "FLOOR": math.floor,
    "LOG": math.log,
    "LOG10": math.log10,
}
AGGREGATES: Final[Mapping[str, Callable[[Sequence[float]], float]]] = {
    "AVG": lambda values: math.fsum(values) / len(values),
    "SUM": math.fsum,
    "MIN": min,
    "MAX": max,
}
_OF_A_SERIES: Final[Mapping[str, Callable[[Points], Iterable[tuple[int, float]]]]] = {
    "DIFF": lambda points: ((b, points[b] - points[a]) for a, b in pairwise(points)),
    "RATE": lambda points: ((b, (points[b] - points[a]) / (b - a)) for a, b in pairwise(points)),
    "RUNNING_SUM": lambda points: zip(points, accumulate(points.values()), strict=True),
}
_OTHERS: Final = (
    *("FILL", "IF", "METRICS", "METRIC_COUNT", "PERIOD", "REMOVE_EMPTY", "SEARCH", "SORT"),
    "TIME_SERIES",
)
NAMES: Final = sorted((*_OF_A_POINT, *AGGREGATES, *_OF_A_SERIES, *_OTHERS))


@dataclass(frozen=True, slots=True, kw_only=True)
class Scope:
    """The time range, default period and work budget in which metric math is evaluated."""

    start_s: float
    end_s: float
    period_s: int
    """The period of a series that is made from a scalar."""
    budget: Budget

    def times(self, period_s: int) -> range:
        """The start time of every period in the scope's time range."""
        window = window_of(self.start_s, self.end_s, period_s)
        times = range(window.start_s, window.end_s, period_s)
        self.budget.spend(len(times))
        return times


def defined(function: Callable[..., float], *arguments: object) -> float:
    """Call a function, and return NaN if its result is undefined, as for a division by zero."""
    if any(each != each for each in arguments):  # noqa: PLR0124 - true only of NaN
        return math.nan
    try:
        result = float(function(*arguments))
    except ArithmeticError, ValueError:
        return math.nan
    return result if math.isfinite(result) else math.nan


def call(name: str, arguments: Sequence[Value], scope: Scope) -> Value:  # noqa: PLR0911
    """Apply an operator or a function. Raises AwsError if it is unknown or misused."""
    scope.budget.spend(sum(map(_size, arguments)))
    if name in _OPERATORS:  # a single series is read once for each member of an array
        members = max((len(each) for each in arguments if isinstance(each, list)), default=0)
        scope.budget.spend(members * sum(_size(x) for x in arguments if isinstance(x, Series)))
    match arguments:
        case _ if name == "[":
            return [series for each in arguments for series in _array(name, each)]
        case [left, right] if name in _OPERATORS:
            return _binary(name, left, right)
        case [value] if name in _OF_A_POINT:
            return _pointwise(name, _OF_A_POINT[name], value)
        case [Series() | list() as value] if name in _OF_A_SERIES:
            return _each(value, lambda x: _with(x, _OF_A_SERIES[name](x.points)))
        case [Series() as series] if name in AGGREGATES:
            return aggregate(name, series)
        case [list() as array] if name in AGGREGATES:
            return _across(name, array, scope)
    return _call_other(name, arguments, scope)


def _call_other(name: str, arguments: Sequence[Value], scope: Scope) -> Value:  # noqa: PLR0911
    match name, *arguments:
        case "REMOVE_EMPTY", list() as array:
            return [each for each in array if each.points]
        case "METRIC_COUNT", list() as array:
            return float(len(array))
        case "PERIOD", Series() as series:
            return float(series.period_s)
        case "TIME_SERIES", float() as value:
            empty = Series(id="", label="", period_s=scope.period_s)
            return _with(empty, ((each, value) for each in scope.times(scope.period_s)))
        case "FILL", Series() | list() as filled, filler:
            return _each(filled, partial(_fill, filler=filler, scope=scope))
        case "IF", Series() as condition, *branches if len(branches) in {1, 2}:
            return _choose(condition, *branches)
        case "IF", float() as truth, when_true, when_false:
            return when_true if truth else when_false
        case "SORT", list() as array, str() as by, "ASC" | "DESC" as order, *limit:
            return _sort(array, by, order, limit)
    raise misused(name)


def misused(name: str) -> AwsError:
    """The error for a metric math function that is unknown or has wrong arguments."""
    if name in NAMES or name in _OPERATORS or name == "[":
        return invalid(f"The arguments of {name} have the wrong number or types.")
    return invalid(f"Boreal's metric math has no {name[:40]}(). It has {', '.join(NAMES)}.")


def aggregate(name: str, series: Series) -> float:
    """Reduce a series' points to a scalar with the named function of AGGREGATES."""
    return defined(AGGREGATES[name], list(series.points.values()))


def _size(value: Value) -> int:
    if isinstance(value, list):
        return sum(map(_size, value))
    return 5 + len(value.points) if isinstance(value, Series) else 1


def _array(name: str, value: Value) -> list[Series]:
    if isinstance(value, Series | list):
        return value if isinstance(value, list) else [value]
    raise misused(name)


def _each(value: Series | list[Series], change: Callable[[Series], Series]) -> Value:
    return [change(each) for each in value] if isinstance(value, list) else change(value)


def _with(series: Series, points: Iterable[tuple[int, float]]) -> Series:
    """A copy of the series with the given points, except those whose value is not finite."""
    return replace(series, points={time: x for time, x in points if math.isfinite(x)})


def _pointwise(name: str, function: Callable[[float], float], value: Value) -> Value:
    if isinstance(value, str):
        raise misused(name)
    if isinstance(value, Series | list):
        return _each(
            value, lambda x: _with(x, ((at, defined(function, y)) for at, y in x.points.items()))
        )
    return defined(function, value)


def _binary(name: str, left: Value, right: Value) -> Value:
    function = _OPERATORS[name]
    match left, right:
        case _, float() as scalar:
            return _pointwise(name, lambda each: defined(function, each, scalar), left)
        case float() as scalar, _:
            return _pointwise(name, partial(defined, function, scalar), right)
        case Series() | list() as several, Series() as one:
            return _each(several, lambda each: _combine(function, each, one, like=each))
        case Series() as one, list() as array:
            return [_combine(function, one, each, like=each) for each in array]
    raise misused(name)


def _combine(
    function: Callable[[float, float], float], left: Series, right: Series, like: Series
) -> Series:
    """Apply a binary function to two series, point by point.

    As in CloudWatch, a point that only one of the two lacks counts as 0.
    """
    ours, theirs = left.points, right.points
    times = _times([left, right])
    return _with(like, ((x, defined(function, ours.get(x, 0), theirs.get(x, 0))) for x in times))


def _times(array: Sequence[Series]) -> list[int]:
    if len({each.period_s for each in array}) > 1:
        raise invalid("Series with different periods cannot be combined. Set the query's Period.")
    return sorted({time for each in array for time in each.points})


def _across(name: str, array: Sequence[Series], scope: Scope) -> Series:
    """Aggregate an array of series into one, point by point.

    As in CloudWatch, AVG counts a missing point as 0.
    """
    columns: dict[int, list[float]] = {time: [] for time in _times(array)}
    for series in array:
        for time, value in series.points.items():
            columns[time].append(value)
    function, divisor = (math.fsum, len(array)) if name == "AVG" else (AGGREGATES[name], 1)
    empty = Series(id="", label="", period_s=array[0].period_s if array else scope.period_s)
    return _with(empty, ((time, defined(function, x) / divisor) for time, x in columns.items()))


def _fill(series: Series, filler: Value, scope: Scope) -> Series:
    times, known, step = scope.times(series.period_s), series.points, series.period_s
    added: Points
    if isinstance(filler, float):
        added = dict.fromkeys(times, filler)
    elif isinstance(filler, Series):
        added = {time: filler.points.get(time, 0.0) for time in _times([series, filler])}
    elif filler == "REPEAT":
        gaps = pairwise([*known, times.stop])
        added = {time: known[a] for a, b in gaps for time in range(a, b, step)}
    elif filler == "LINEAR":
        added = {
            time: known[a] + (known[b] - known[a]) * (time - a) / (b - a)
            for a, b in pairwise(known)
            for time in range(a, b, step)
        }
    else:
        raise misused("FILL")
    return _with(series, sorted({**added, **known}.items()))


def _choose(condition: Series, when_true: Value, when_false: Value = math.nan) -> Series:
    """Evaluate IF(): take each point from `when_true` or `when_false`, by the condition.

    A point that the chosen series lacks is 0 if the condition is true, and else absent.
    """
    _times([condition, *(x for x in (when_true, when_false) if isinstance(x, Series))])

    def lookup(branch: Value, missing: float) -> Callable[[int], float]:
        if isinstance(branch, str | list):
            raise misused("IF")
        return lambda at: branch.points.get(at, missing) if isinstance(branch, Series) else branch

    true, false = lookup(when_true, 0.0), lookup(when_false, math.nan)
    return _with(condition, ((x, true(x) if y else false(x)) for x, y in condition.points.items()))


def _sort(array: Sequence[Series], by: str, order: str, limit: Sequence[object]) -> list[Series]:
    """Evaluate SORT(): order series by an aggregate. Series without points come last."""
    most = limit[0] if limit else float(len(array))
    if by not in AGGREGATES or len(limit) > 1 or not isinstance(most, float) or not most >= 0:
        raise misused("SORT")
    sign = -1 if order == "DESC" else 1
    ranked = sorted(array, key=lambda x: sign * aggregate(by, x) if x.points else math.inf)
    return ranked[: int(most)]
