"""Fetches CloudWatch metrics as the points of charts."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from boreal.client.aws import AwsClient
from boreal_console.selection import Selection

Points = Sequence[tuple[float, float | None]]
_PERIODS_S: Final = {"5m": 10, "15m": 30, "1h": 60, "6h": 300, "24h": 900, "7d": 3600}


class Metric(NamedTuple):
    """A metric with one dimension."""

    namespace: str
    name: str
    dimension: str
    value: str


def periods(selection: Selection) -> range:
    """The Unix times at which CloudWatch's aggregation periods begin, over the selected
    time range.
    """
    period_s = _PERIODS_S[selection.range]
    end_s = (int(time.time()) // period_s + 1) * period_s
    return range(end_s - selection.range_s, end_s, period_s)


def fetch[Key](
    client: AwsClient, wanted: Mapping[Key, Metric], times: range, statistic: str = "Average"
) -> dict[Key, Points]:
    """Fetch each metric's value for each period; no points if it has no data. The call blocks."""
    if not wanted:
        return {}
    queries = [_query(n, each, times.step, statistic) for n, each in enumerate(wanted.values())]
    answer = client.every_page(
        "cloudwatch",
        "get_metric_data",
        MetricDataQueries=queries,
        StartTime=times.start,
        EndTime=times.stop,
    )
    values: dict[str, dict[int, float]] = defaultdict(dict)
    for result in answer["MetricDataResults"]:
        stamps = (int(each.timestamp()) for each in result["Timestamps"])
        values[result["Id"]].update(zip(stamps, result["Values"], strict=True))
    return {key: _points(values[f"m{n}"], times) for n, key in enumerate(wanted)}


def _query(index: int, metric: Metric, period_s: int, statistic: str) -> dict[str, Any]:
    named = {
        "Namespace": metric.namespace,
        "MetricName": metric.name,
        "Dimensions": [{"Name": metric.dimension, "Value": metric.value}],
    }
    return {
        "Id": f"m{index}",
        "MetricStat": {"Metric": named, "Period": period_s, "Stat": statistic},
    }


def _points(known: Mapping[int, float], times: range) -> Points:
    if not known:
        return []
    # CloudWatch aligns periods to the start time, which it may have rounded down.
    first_s = times.start + (min(known) - times.start) % times.step
    return [(at_s, known.get(at_s)) for at_s in range(first_s, times.stop, times.step)]
