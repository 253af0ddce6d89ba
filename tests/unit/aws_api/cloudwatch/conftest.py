"""CloudWatch's handler over a real store, with a clock that the test sets."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from aws_api.cloudwatch.service import CloudWatch
from aws_api.cloudwatch.store import LIMITS, MetricStore

START = 1_800_000_000
"""A whole hour."""


def at(seconds):
    return datetime.fromtimestamp(START + seconds, UTC)


def dimensions(**named):
    return [{"Name": name, "Value": value} for name, value in named.items()]


class Watch:
    def __init__(self, directory):
        self.directory, self.now = directory, START + 600
        self.store = MetricStore(directory, lambda: self.now)

    def reopen(self, **limits):
        self.store.close()
        self.store = MetricStore(self.directory, lambda: self.now, {**LIMITS, **limits})

    async def call(self, operation, **parameters):
        return await CloudWatch(self.store, region="us-west-2")(operation, parameters, None)

    async def put(self, name, points, **named):
        """Custom values by their seconds after START."""
        data = [
            {"MetricName": name, "Timestamp": at(s), "Value": x, "Dimensions": dimensions(**named)}
            for s, x in points.items()
        ]
        await self.call("PutMetricData", Namespace="Shop", MetricData=data)

    async def statistics(self, name, period, namespace="Shop", start=0, end=600, **more):
        """Data points by their seconds after START."""
        asked = {"Statistics": ["SampleCount", "Sum", "Average", "Minimum", "Maximum"], **more}
        found = await self.call(
            "GetMetricStatistics",
            Namespace=namespace,
            MetricName=name,
            StartTime=at(start),
            EndTime=at(end),
            Period=period,
            **asked,
        )
        return {x["Timestamp"].timestamp() - START: x for x in found["Datapoints"]}


@pytest.fixture
def watch(tmp_path):
    made = Watch(tmp_path)
    yield made
    made.store.close()
