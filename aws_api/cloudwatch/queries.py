"""Evaluates GetMetricData's queries, for that call and for alarms."""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from aws_api.cloudwatch.model import (
    STATISTICS,
    Metric,
    Series,
    StatisticSet,
    check_period,
    check_statistic,
    invalid,
    merged,
    metric_of,
)
from aws_api.cloudwatch.store import MetricStore
from aws_api.cloudwatch.tables import Budget, Window
from aws_api.names import ACCOUNT

__all__ = ["Series", "evaluate", "window_of"]

Query = Mapping[str, Any]

_MAX_QUERIES: Final = 500
_ID: Final = re.compile(r"[a-z][a-zA-Z0-9_]*")


async def evaluate(
    store: MetricStore, queries: Sequence[Query], start_s: float, end_s: float
) -> list[Series]:
    """The results of the queries whose ReturnData is not false, in their order.

    Periods count from `start_s`, rounded down to a minute or to a shorter period. `end_s` is
    exclusive. Raises AwsError for an invalid query, whether or not there is data.
    """
    _check(queries)
    evaluation = _Evaluation(store, start_s, end_s)
    results = [(query, await evaluation.result(query)) for query in queries]
    return [each for query, each in results if query.get("ReturnData", True)]


def window_of(start_s: float, end_s: float, period_s: int) -> Window:
    """Round a time range as CloudWatch does. Raises AwsError for an invalid period."""
    check_period(period_s)
    step_s = min(period_s, 60)
    return Window(
        start_s=int(start_s // step_s * step_s), end_s=math.ceil(end_s), period_s=period_s
    )


def _check(queries: Sequence[Query]) -> None:
    if not 0 < len(queries) <= _MAX_QUERIES:
        raise invalid(f"There must be 1 to {_MAX_QUERIES} metric queries.")
    if len({query["Id"] for query in queries}) < len(queries):
        raise invalid("The ids of the metric queries must be unique.")
    for query in queries:
        if not _ID.fullmatch(query["Id"]):
            raise invalid(f"The id {query['Id']!r} does not match ^{_ID.pattern}$.")
        if ("MetricStat" in query) == ("Expression" in query):
            raise invalid(f"The query {query['Id']} needs either MetricStat or Expression.")
        if query.get("AccountId", ACCOUNT) != ACCOUNT:
            raise invalid(f"Boreal has only the account {ACCOUNT}.")


class _Evaluation:
    """The state of one call."""

    def __init__(self, store: MetricStore, start_s: float, end_s: float) -> None:
        self._store = store
        self._start_s, self._end_s = start_s, end_s
        self._budget = Budget()

    async def result(self, query: Query) -> Series:
        if "Expression" in query:
            raise invalid("Boreal has no metric math.")
        given = query["MetricStat"]
        metric = metric_of(given["Metric"])
        series = await self._read(metric, given["Stat"], given["Period"], given.get("Unit"))
        return replace(series, id=query["Id"], label=query.get("Label", series.label))

    async def _read(
        self, metric: Metric, statistic: str, period_s: int, unit: str | None
    ) -> Series:
        check_statistic(statistic)
        window = window_of(self._start_s, self._end_s, period_s)
        window = replace(window, unit=unit, with_values=statistic not in STATISTICS)
        by_time: defaultdict[int, list[StatisticSet]] = defaultdict(list)
        for (time_s, _), values in (await self._store.read(metric, window, self._budget)).items():
            by_time[time_s].append(values)
        return Series(
            id="",
            label=metric.name,
            period_s=period_s,
            points={time_s: merged(sets).statistic(statistic) for time_s, sets in by_time.items()},
            metric=metric,
            statistic=statistic,
        )
