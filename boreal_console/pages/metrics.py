"""The page of a cluster's alarms and CloudWatch metrics, with one line for each instance."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import cycle
from typing import Final

from boreal.client.aws import AwsClient
from boreal.client.capacity import range_of
from boreal.model.capacity import CapacityRange
from boreal.model.identifiers import identifier_of
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal_console import alarms, cloudwatch, failovers
from boreal_console.charts import LINE_COLORS, Series, chart, legend
from boreal_console.failovers import Failover
from boreal_console.fleet import described, instances_of, shown_name
from boreal_console.formatting import number
from boreal_console.nodes import Node, card, node
from boreal_console.tab import Tab


@dataclass(frozen=True, slots=True)
class _Metric:
    name: str
    title: str
    unit: str
    scale: float = 1.0
    of_cluster: bool = False


_CAPACITY: Final = _Metric("ServerlessDatabaseCapacity", "Serverless capacity", "ACUs")
_METRICS: Final = (
    _Metric("CPUUtilization", "CPU", "%"),
    _Metric("DatabaseConnections", "Connections", "connections"),
    _Metric("CommitThroughput", "Commits", "per second"),
    _Metric("CommitLatency", "Commit latency", "ms"),
    _Metric("WriteIOPS", "Write I/Os", "per second"),
    _Metric("ReadIOPS", "Read I/Os", "per second"),
    _Metric("AuroraReplicaLag", "Replica lag", "ms"),
    _Metric("BufferCacheHitRatio", "Buffer cache hits", "%"),
    _CAPACITY,
    _Metric("FreeableMemory", "Freeable memory", "GiB", 2**-30),
    _Metric("Deadlocks", "Deadlocks", "per second"),
    _Metric("VolumeBytesUsed", "Volume size", "MiB", 2**-20, of_cluster=True),
)


def build(tab: Tab) -> None:
    """Build the page with the selected cluster's alarms and metrics."""

    async def alarm_list() -> list[Node]:
        cluster = await tab.fleet.identifier(tab.selection.cluster)
        found = await tab.fleet.with_aws(lambda client: alarms.fetch(client, cluster))
        return alarms.listing(cluster, found, [each.name for each in _METRICS])

    async def charts() -> list[Node]:
        spec = (await tab.fleet.entry(tab.selection.cluster)).spec
        times = cloudwatch.periods(tab.selection)
        found = await tab.fleet.with_aws(lambda client: _fetch(client, spec, times))
        bounds = {_CAPACITY: range_of(spec)}
        marks = failovers.since(await tab.fleet.known_events(identifier_of(spec)), times.start)
        panels = (_panel(x, found[x], times, bounds.get(x), marks) for x in _METRICS)
        body = (failovers.legend(marks), node(".charts", *panels))
        return [card("Metrics", *body, aside=[tab.range_choice()])]

    tab.live(alarm_list, 3.0)
    tab.live(charts, 10.0)


def _fetch(client: AwsClient, spec: ClusterSpec, times: range) -> Mapping[_Metric, list[Series]]:
    cluster = identifier_of(spec)
    lines = _lines(cluster, instances_of(described(client, cluster)))
    wanted = {(metric, name, color): _named(metric, name) for metric, name, color in lines}
    found = defaultdict(list)
    for (metric, name, color), points in cloudwatch.fetch(client, wanted, times).items():
        if scaled := [(s, value and value * metric.scale) for s, value in points]:
            found[metric].append(Series(name=shown_name(spec, name), color=color, points=scaled))
    return found


def _lines(cluster: str, instances: Sequence[str]) -> Iterator[tuple[_Metric, str, str]]:
    for metric in _METRICS:
        for name, color in zip([cluster] if metric.of_cluster else instances, cycle(LINE_COLORS)):
            yield metric, name, color


def _named(metric: _Metric, identifier: str) -> cloudwatch.Metric:
    dimension = "DBClusterIdentifier" if metric.of_cluster else "DBInstanceIdentifier"
    return cloudwatch.Metric("AWS/RDS", metric.name, dimension, identifier)


def _panel(
    metric: _Metric,
    series: Sequence[Series],
    times: range,
    bounds: CapacityRange | None,
    marks: Sequence[Failover],
) -> Node:
    limits = (bounds.min_acu, bounds.max_acu) if bounds else None
    unit = "{}, from {:g} to {:g}".format(metric.unit, *limits) if limits else metric.unit
    heading = node("header", node("h3", metric.title), node("code", metric.name))
    body = [node(".chart.none", "No data in this range")]
    if series:
        latest = legend((each.name, each.color, number(_latest(each))) for each in series)
        span_s = (times.start, times[-1])
        body = [chart(metric.title, unit, series, span_s, bounds=limits, failovers=marks), latest]
    return node(".metric", heading, *body, role="group", aria_label=metric.title)


def _latest(series: Series) -> float | None:
    """Return the newest value among a series' last three points, or None.

    The last period may not have a sample yet, but an older value is not the present one.
    """
    return next((value for _, value in reversed(series.points[-3:]) if value is not None), None)
