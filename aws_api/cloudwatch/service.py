"""The service `monitoring`: the calls for metrics, and the dispatch to those for alarms."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from itertools import chain, groupby
from operator import itemgetter
from typing import Any, Final

from aws_api import paging
from aws_api.cloudwatch import custom_metrics, queries
from aws_api.cloudwatch.model import (
    STATISTICS,
    USAGE,
    Budget,
    Metric,
    Series,
    check_statistic,
    invalid,
    metric_of,
    window_of,
)
from aws_api.cloudwatch.store import MetricStore
from aws_api.cloudwatch.tables import DAY_S, HOUR_S
from aws_api.names import ACCOUNT
from aws_api.wire.errors import AwsError
from boreal.errors import NotNow

Parameters = Mapping[str, Any]
Operation = Callable[[dict[str, Any]], Awaitable[Mapping[str, Any]]]

_LISTED_AT_ONCE: Final = 500
_MAX_STATISTICS_POINTS: Final = 1440
_MAX_DATA_POINTS: Final = 100_800


class CloudWatch:
    """The handler of CloudWatch's calls.

    `more` has further operations by name, which take the call's parameters.
    """

    def __init__(
        self, store: MetricStore, more: Mapping[str, Operation] | None = None, *, region: str = ""
    ) -> None:
        self._store, self._region = store, region
        self._operations: dict[str, Operation] = {
            "ListMetrics": self._list_metrics,
            "GetMetricData": self._get_data,
            "GetMetricStatistics": self._get_statistics,
            "PutMetricData": self._put_data,
            **(more or {}),
        }

    async def __call__(
        self, operation: str, parameters: dict[str, Any], caller: object
    ) -> Mapping[str, Any]:
        """Handle a call. Raises AwsError."""
        if operation not in self._operations:
            raise AwsError("InvalidAction", f"Boreal has no {operation}.")
        try:
            return await self._operations[operation](parameters)
        except NotNow as error:
            raise AwsError("ServiceUnavailable", error.message, status=503) from error

    async def _list_metrics(self, parameters: Parameters) -> dict[str, Any]:
        if parameters.get("OwningAccount", ACCOUNT) != ACCOUNT:
            raise AwsError("InvalidParameterValue", f"Boreal has only the account {ACCOUNT}.")
        # `boreal cost` finds the instance classes of its whole period here.
        within_s = (93 if parameters.get("Namespace") == USAGE else 14) * DAY_S
        if "RecentlyActive" in parameters:
            within_s = 3 * HOUR_S
        listed = await self._store.metrics(
            parameters.get("Namespace"), parameters.get("MetricName"), within_s
        )
        found = [each for each in listed if _has(each, parameters.get("Dimensions", ()))]
        page, token = paging.page(
            found,
            lambda each: (each.namespace, each.name, *chain(*each.dimensions, [""])),
            parameters.get("NextToken"),
            _LISTED_AT_ONCE,
            "InvalidParameterValue",
        )
        linked = parameters.get("IncludeLinkedAccounts")
        return {
            "Metrics": [_described(each) for each in page],
            "NextToken": token,
            "OwningAccounts": [ACCOUNT] * len(page) if linked else None,
        }

    async def _get_data(self, parameters: Parameters) -> dict[str, Any]:
        most = min(parameters.get("MaxDatapoints", _MAX_DATA_POINTS), _MAX_DATA_POINTS)
        if most < 1:
            raise invalid("MaxDatapoints must be at least 1.")
        found = await queries.evaluate(
            self._store,
            parameters["MetricDataQueries"],
            *_time_range(parameters),
            region=self._region,
        )
        descending = parameters.get("ScanBy") != "TimestampAscending"
        results, token = _page(found, parameters.get("NextToken"), most, descending=descending)
        return {"MetricDataResults": results, "NextToken": token, "Messages": []}

    async def _get_statistics(self, parameters: Parameters) -> dict[str, Any]:
        plain = parameters.get("Statistics", ())
        extended = parameters.get("ExtendedStatistics", ())
        for name in extended:
            check_statistic(name)
        if not (plain or extended) or set(extended) & set(STATISTICS):
            message = "Give Statistics, or percentiles as ExtendedStatistics."
            raise AwsError("InvalidParameterCombination", message)
        start_s, end_s = _time_range(parameters)
        if (end_s - start_s) / parameters["Period"] > _MAX_STATISTICS_POINTS:
            raise AwsError(
                "InvalidParameterCombination",
                f"You have requested more than {_MAX_STATISTICS_POINTS} data points. "
                "Increase the period or shorten the time range.",
            )
        window = window_of(start_s, end_s, parameters["Period"])
        window = replace(window, unit=parameters.get("Unit"), with_values=bool(extended))
        found = await self._store.read(metric_of(parameters), window, Budget())
        points = [
            {
                "Timestamp": datetime.fromtimestamp(time_s, UTC),
                **{name: values.statistic(name) for name in plain},
                "Unit": unit,
                "ExtendedStatistics": {name: values.statistic(name) for name in extended} or None,
            }
            for (time_s, unit), values in found.items()
        ]
        return {"Label": parameters["MetricName"], "Datapoints": points}

    async def _put_data(self, parameters: Parameters) -> dict[str, Any]:
        await self._store.put(custom_metrics.samples_of(parameters, self._store.clock()))
        return {}


def _time_range(parameters: Parameters) -> tuple[float, float]:
    start_s, end_s = parameters["StartTime"].timestamp(), parameters["EndTime"].timestamp()
    if start_s >= end_s:
        raise AwsError("InvalidParameterValue", "StartTime must be before EndTime.")
    return start_s, end_s


def _has(metric: Metric, filters: Sequence[Mapping[str, str]]) -> bool:
    values = dict(metric.dimensions)
    return all(
        each["Name"] in values and each.get("Value") in {None, values[each["Name"]]}
        for each in filters
    )


def _described(metric: Metric) -> dict[str, Any]:
    return {
        "Namespace": metric.namespace,
        "MetricName": metric.name,
        "Dimensions": [{"Name": name, "Value": value} for name, value in metric.dimensions],
    }


def _page(
    found: Sequence[Series], token: str | None, most: int, *, descending: bool
) -> tuple[list[dict[str, Any]], str | None]:
    """One page of GetMetricData's results, with up to `most` points of all series together, and the
    next page's token.
    """
    sign = -1 if descending else 1
    points = [(number, at) for number, series in enumerate(found) for at in series.points]
    shown, following = paging.page(
        points, lambda point: (point[0], sign * point[1]), token, most, "InvalidNextToken"
    )
    paged = {number: [at for _, at in its] for number, its in groupby(shown, itemgetter(0))}
    results = []
    for number, series in enumerate(found):
        times = paged.get(number, [])
        if times or not (series.points or token):
            is_partial = bool(times) and times[-1] != (min if descending else max)(series.points)
            results.append(
                {
                    "Id": series.id,
                    "Label": series.label,
                    "Timestamps": [datetime.fromtimestamp(each, UTC) for each in times],
                    "Values": [series.points[each] for each in times],
                    "StatusCode": "PartialData" if is_partial else "Complete",
                }
            )
    return results, following
