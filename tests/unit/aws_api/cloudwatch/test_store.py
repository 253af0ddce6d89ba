"""Goal: statistics are exact at every resolution, and the store stays within its bounds.

Method: the four calls against real SQLite files, compared with sums over the input.
"""

from __future__ import annotations

import math
import random
from dataclasses import replace

import pytest

from aws_api.cloudwatch.model import RDS, USAGE, Rollup, Sample, StatisticSet
from aws_api.cloudwatch.tables import DAY_S, Limits
from aws_api.wire.errors import AwsError
from tests.unit.aws_api.cloudwatch.conftest import START, at, dimensions


def sample(name, seconds, value, rollup, *, namespace=RDS, source="a", weight=1, **more):
    return Sample(
        namespace=namespace,
        name=name,
        dimension_sets=((("Instance", source),), ()),
        unit="Count",
        time_s=START + seconds,
        values=StatisticSet.of(value, weight),
        rollup=rollup,
        **more,
    )


def summary(point):
    return point["SampleCount"], point["Sum"], point["Minimum"], point["Maximum"]


@pytest.mark.parametrize(("period", "start"), [(60, 0), (300, 0), (300, 120), (3600, 0), (420, 60)])
async def test_custom_values_roll_up_exactly(watch, period, start):
    chance = random.Random(period)
    points = {chance.randrange(7200): chance.randrange(-50, 50) for _ in range(200)}
    watch.now = START + 9000
    await watch.put("Orders", points)
    expected = {}
    for seconds, value in points.items():
        if seconds >= start:
            expected.setdefault(seconds - (seconds - start) % period, []).append(value)
    found = await watch.statistics("Orders", period, start=start, end=7200)
    assert {time: summary(each) for time, each in found.items()} == {
        time: (len(x), sum(x), min(x), max(x)) for time, x in expected.items()
    }


async def test_an_instance_reports_one_sample_a_minute_however_often_it_is_read(watch):
    for seconds in range(5, 600, 10):
        await watch.store.put(
            [
                sample("Load", seconds, seconds, Rollup.MEAN),
                sample("Load", seconds, 1, Rollup.PEAK, source="b"),
                sample("VolumeReadIOPs", seconds, 7, Rollup.TOTAL, reporting_s=300),
            ]
        )
    one = {"namespace": RDS, "Dimensions": dimensions(Instance="a")}
    assert summary((await watch.statistics("Load", 10, **one))[20]) == (1, 25, 25, 25)
    assert summary((await watch.statistics("Load", 60, **one))[60]) == (1, 90, 90, 90)
    assert summary((await watch.statistics("Load", 300, **one))[0]) == (5, 750, 30, 270)
    watch.now += 4000
    assert summary((await watch.statistics("Load", 3600, end=3600, **one))[0])[:2] == (10, 3000)
    assert summary((await watch.statistics("Load", 60, RDS))[60]) == (2, 91, 1, 90)
    reads = await watch.statistics("VolumeReadIOPs", 300, RDS)
    assert [summary(each) for each in reads.values()] == [(1, 210, 210, 210)] * 2
    hour = await watch.statistics("VolumeReadIOPs", 3600, RDS, end=3600)
    assert summary(hour[0]) == (2, 420, 210, 210)
    median = await watch.statistics("Load", 300, ExtendedStatistics=["p50"], **one)
    assert median[0]["ExtendedStatistics"] == {"p50": 150}


async def test_a_latency_is_weighted_by_its_operations(watch):
    await watch.store.put(
        [sample("Latency", 5, 10, Rollup.MEAN), sample("Latency", 15, 1, Rollup.MEAN, weight=8)]
    )
    assert (await watch.statistics("Latency", 60, RDS))[0]["Average"] == 2


async def test_percentiles_are_exact_or_refused(watch):
    datum = {"MetricName": "Took", "Timestamp": at(0)}
    values = {"Values": [3.0, 1.0, 100.0], "Counts": [9.0, 90.0, 1.0]}
    await watch.call("PutMetricData", Namespace="Shop", MetricData=[{**datum, **values}])
    (point,) = (
        await watch.statistics("Took", 300, ExtendedStatistics=["p90", "p99", "p99.5"])
    ).values()
    assert point["ExtendedStatistics"] == {"p90": 1, "p99": 3, "p99.5": 100}
    summed = {"StatisticValues": {"SampleCount": 3.0, "Sum": 9.0, "Minimum": 1.0, "Maximum": 5.0}}
    await watch.call("PutMetricData", Namespace="Shop", MetricData=[{**datum, **summed}])
    with pytest.raises(AwsError, match="needs the single values"):
        await watch.statistics("Took", 300, ExtendedStatistics=["p90"])
    with pytest.raises(AwsError, match="no statistic 'tm90'"):
        await watch.statistics("Took", 300, ExtendedStatistics=["tm90"])


async def test_units_and_resolutions_are_kept_apart(watch):
    datum = {"MetricName": "Size", "Timestamp": at(25), "Value": 1.0}
    data = [{**datum, "Unit": "Bytes"}, {**datum, "Unit": "Bits", "StorageResolution": 1}]
    await watch.call("PutMetricData", Namespace="Shop", MetricData=data)
    assert list(await watch.statistics("Size", 10, Unit="Bytes")) == [0]
    assert list(await watch.statistics("Size", 10, Unit="Bits")) == [20]
    assert not await watch.statistics("Size", 10, Unit="Count")


@pytest.mark.parametrize(
    ("namespace", "datum", "message"),
    [
        ("AWS/RDS", {"Value": 1.0}, "reserved"),
        ("Boreal/Usage", {"Value": 1.0}, "reserved"),
        ("Shop", {"Value": math.nan}, "must be numbers"),
        ("Shop", {"Value": 1e200}, "must be numbers"),
        ("Shop", {}, "exactly one"),
        ("Shop", {"Values": [1.0], "Counts": []}, "Counts one for each"),
        ("Shop", {"Value": 1.0, "Timestamp": at(-15 * DAY_S)}, "two weeks"),
        ("Shop", {"Value": 1.0, "StorageResolution": 5}, "1 or 60"),
        ("Shop", {"Value": 1.0, "Dimensions": dimensions(a="x") * 2}, "twice"),
        ("Shop", {"Value": 1.0, "Dimensions": dimensions(a="x" * 1024, b="x" * 1024)}, "fit in"),
    ],
)
async def test_an_invalid_datum_refuses_the_whole_request(watch, namespace, datum, message):
    data = [{"MetricName": "Good", "Value": 1.0}, {"MetricName": "Bad", **datum}]
    with pytest.raises(AwsError, match=message):
        await watch.call("PutMetricData", Namespace=namespace, MetricData=data)
    assert not (await watch.call("ListMetrics"))["Metrics"]


async def test_listing_filters_and_pages(watch):
    data = [
        {"MetricName": "N", "Value": 1.0, "Dimensions": dimensions(n=str(x))} for x in range(501)
    ]
    await watch.call("PutMetricData", Namespace="Shop", MetricData=data)
    first = await watch.call("ListMetrics", Namespace="Shop", Dimensions=[{"Name": "n"}])
    rest = await watch.call("ListMetrics", Namespace="Shop", NextToken=first["NextToken"])
    assert (len(first["Metrics"]), len(rest["Metrics"]), rest["NextToken"]) == (500, 1, None)
    assert len((await watch.call("ListMetrics", Dimensions=dimensions(n="7")))["Metrics"]) == 1
    watch.now += 4 * 3600
    assert not (await watch.call("ListMetrics", RecentlyActive="PT3H"))["Metrics"]


async def test_too_many_custom_series_do_not_affect_the_others(watch):
    watch.reopen(custom=Limits(size_bytes=1 << 20, series=2, idle_s=DAY_S))
    await watch.put("One", {0: 1})
    await watch.put("Two", {600: 1})
    with pytest.raises(AwsError, match="at most 2"):
        await watch.put("Three", {0: 1})
    await watch.store.put([sample("Load", 5, 1, Rollup.MEAN)])
    watch.now += 2 * DAY_S
    await watch.put("Three", {0: 1})
    listed = (await watch.call("ListMetrics"))["Metrics"]
    assert {each["MetricName"] for each in listed} == {"Load", "Two", "Three"}


async def test_a_full_file_gives_up_detail_and_keeps_the_sums(watch):
    size_bytes, hours = 192 << 10, 24 * 14
    watch.reopen(usage=Limits(size_bytes=size_bytes, series=10))
    for hour in range(hours):
        watch.now = START + hour * 3600 + 3599
        times = range(hour * 3600, hour * 3600 + 3600, 300)
        await watch.store.put([sample("Used", x, 2, Rollup.TOTAL, namespace=USAGE) for x in times])
    watch.reopen()
    assert (watch.directory / "metrics-usage.sqlite").stat().st_size < 1.2 * size_bytes
    end = hours * 3600
    assert not await watch.statistics("Used", 60, USAGE)
    assert await watch.statistics("Used", 60, USAGE, start=end - 600, end=end)
    days = await watch.statistics("Used", DAY_S, USAGE, end=end)
    assert [each["Sum"] for each in days.values()] == [2 * 12 * 24] * 14


async def test_a_clock_that_is_briefly_ahead_expires_nothing(watch):
    await watch.put("Orders", {70: 1})
    true_s, watch.now = watch.now, START + 30 * DAY_S
    for settled_s in (0, true_s):
        await watch.store.expire(settled_s)
    watch.now = true_s
    assert await watch.statistics("Orders", 60, end=3600)


async def test_retention_is_that_of_cloudwatch(watch):
    await watch.put("Orders", {70: 1})
    for days, periods in ((1, [60, 300, 3600]), (16, [300, 3600]), (64, [3600]), (456, [])):
        watch.now = START + days * DAY_S
        await watch.store.expire(watch.now)
        kept = [x for x in (10, 60, 300, 3600) if await watch.statistics("Orders", x, end=3600)]
        assert kept == periods


async def test_usage_is_listed_for_as_long_as_it_is_billed(watch):
    load = sample("Load", 5, 1, Rollup.MEAN)
    await watch.store.put([load, replace(load, namespace=USAGE, name="InstanceSeconds")])
    watch.now += 62 * DAY_S
    assert not (await watch.call("ListMetrics", Namespace="AWS/RDS"))["Metrics"]
    listed = (await watch.call("ListMetrics", Namespace=USAGE))["Metrics"]
    assert {each["MetricName"] for each in listed} == {"InstanceSeconds"}
