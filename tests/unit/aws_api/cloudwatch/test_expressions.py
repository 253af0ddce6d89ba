"""Goal: metric math, searches and labels give CloudWatch's results, or a ValidationError.

Method: GetMetricData over a few known series; the searches are those that Grafana builds. Random
token sequences must end in a result or an AwsError.
"""

from __future__ import annotations

import math
import random
from contextlib import suppress

import pytest

from aws_api.wire.errors import AwsError
from tests.unit.aws_api.cloudwatch.conftest import START, at, dimensions


def stat(name, metric, period=60, **named):
    found = {"Namespace": "Shop", "MetricName": metric, "Dimensions": dimensions(**named)}
    given = {"Metric": found, "Period": period, "Stat": "Sum"}
    return {"Id": name, "MetricStat": given, "ReturnData": False}


KNOWN = [stat("m1", "OrderCount", Store="north-1"), stat("m2", "OrderCount", Store="south-2")]


@pytest.fixture
async def ask(watch):
    await watch.put("OrderCount", {0: 2, 60: 4, 180: 10}, Store="north-1")
    await watch.put("OrderCount", {0: 1, 120: 5}, Store="south-2")
    await watch.put("OrderCount", {-600: 1}, Store="""o'b "x" """)
    await watch.put("CPUUtilization", {0: 7}, Store="north-1", Till="3")

    async def results(expression, *others, **more):
        queries = [*KNOWN, *others, {"Id": "e", "Expression": expression, **more}]
        found = await watch.call(
            "GetMetricData", MetricDataQueries=queries, StartTime=at(0), EndTime=at(300)
        )
        return {
            x["Label"]: dict(
                zip(
                    (each.timestamp() - START for each in x["Timestamps"]), x["Values"], strict=True
                )
            )
            for x in found["MetricDataResults"]
        }

    return results


async def test_math(ask):
    for expression, points in {
        "m1 + m2": {0: 3, 60: 4, 120: 5, 180: 10},
        "100 * m1 / m2": {0: 200, 120: 0},
        "-2^2 + m2 - 1 - 1": {0: -5, 120: -1},
        "m1 / PERIOD(m1) * 30": {0: 1, 60: 2, 180: 5},
        "m1 > 2 AND m1 < 5 || m2 == 5": {0: 0, 60: 1, 120: 1, 180: 0},
        "SUM(METRICS())": {0: 3, 60: 4, 120: 5, 180: 10},
        "AVG([m1, m2])": {0: 1.5, 60: 2, 120: 2.5, 180: 5},
        "MIN(METRICS('m'))": {0: 1, 60: 4, 120: 5, 180: 10},
        "m2 - MAX(m1)": {0: -9, 120: -5},
        "FILL(m2, 0)": {0: 1, 60: 0, 120: 5, 180: 0, 240: 0},
        "FILL(m2, REPEAT)": {0: 1, 60: 1, 120: 5, 180: 5, 240: 5},
        "FILL(m2, LINEAR)": {0: 1, 60: 3, 120: 5},
        "IF(m1 > 2, m1)": {60: 4, 180: 10},
        "IF(m1 > 2, m2, -1)": {0: -1, 60: 0, 180: 0},
        "RATE(m1) * 60": {60: 2, 180: 3},
        "RUNNING_SUM(DIFF(m1))": {60: 2, 180: 8},
        "LOG10(m1 - 9) + ABS(FLOOR(-0.5))": {180: 1},
        "m1 ^ 1000 ^ 1000": {},
        "TIME_SERIES(METRIC_COUNT(METRICS()))": dict.fromkeys(range(0, 300, 60), 2),
    }.items():
        assert await ask(expression) == {"e": pytest.approx(points)}, expression
    assert await ask("m1 * 2", Period=300) == {"e": {0: 32}}


async def test_searches(ask):
    for search, labels in {
        '{"Shop","Store"} MetricName="OrderCount"': ["north-1", "south-2"],
        '{"Shop","Store"} MetricName="OrderCount" "Store"=("north-1" OR "x")': ["north-1"],
        'Namespace="Shop" MetricName="CPUUtilization" "Till"': ["north-1 3"],
        '{Shop,Store} :aws.AccountId="111122223333" NOT north': ["south-2"],
        '{Shop,Store} :aws.AccountId="5"': [],
        "{Shop}": [],
        "cpu OR (count AND Store=SOUTH)": ["north-1 3 CPUUtilization", "south-2 OrderCount"],
        "ordercount north-1": ["north-1"],
        'util OR "north"': [],
    }.items():
        assert list(await ask(f"REMOVE_EMPTY(SEARCH('{search}', 'Average', 60))")) == labels, search
    quoted = r"""SEARCH('{Shop,Store} "Store"="o\'b \"x\" "', 'Sum', 60)"""
    assert await ask(quoted) == {"""o'b "x" """: {}}
    assert list(await ask("SORT(SEARCH('{Shop,Store}', 'Sum'), MAX, DESC, 1)")) == ["north-1"]


async def test_labels(ask):
    search = "REMOVE_EMPTY(SEARCH('{Shop,Store}', 'Sum', 60)) * 2"
    template = "${LABEL}|&|${PROP('Dim.Store')} ${PROP('Region')} ${PROP('Stat')} ${MAX}"
    assert next(iter(await ask(search, Label=template))) == "north-1|&|north-1 us-west-2 Sum 20"
    assert list(await ask(search, Label="Sold")) == ["Sold north-1", "Sold south-2"]
    with pytest.raises(AwsError, match="MAX_TIME"):
        await ask(search, Label="${MAX_TIME}")


async def test_refusals_name_the_cause(ask):
    for expression, message in {
        "ANOMALY_DETECTION_BAND(m1)": "no ANOMALY_DETECTION_BAND",
        'SELECT AVG(x) FROM "Shop"': "Metrics Insights",
        "m1 +": "end at character 5",
        "m1 m2": "'m2' at character 4",
        "m3": "No query has the id m3",
        "e + 1": "circular",
        "SUM(m1)": "no time series",
        "FILL(m1)": "arguments of FILL",
        "m1 + slow": "different periods",
        "(" * 1000 + "m1" + ")" * 1000: "deeper than 32",
        "SEARCH('" + "NOT " * 400 + "a', 'Sum')": "deeper than 32",
        "SEARCH('Store=north*', 'Sum')": "'\\*' at character 12",
        "SEARCH('a', 'Sum', 7)": "multiple of 60",
    }.items():
        with pytest.raises(AwsError, match=message):
            await ask(expression, stat("slow", "OrderCount", 300))


async def test_references_cannot_multiply_the_work(ask):
    doubling = [
        {"Id": f"a{n}", "Expression": f"[{', '.join([f'a{n - 1}' if n else 'm1'] * 300)}]"}
        for n in range(9)
    ]
    with pytest.raises(AwsError, match="too many data points"):
        await ask("m1", *doubling)


async def test_pages_add_up_to_the_whole(watch, ask):
    queries = [{**each, "ReturnData": True} for each in KNOWN]
    asked = {"MetricDataQueries": queries, "StartTime": at(0), "EndTime": at(300)}
    pages, token = [], {}
    while token is not None:
        page = await watch.call("GetMetricData", **asked, MaxDatapoints=2, **token)
        pages.append([(x["Id"], x["Values"], x["StatusCode"]) for x in page["MetricDataResults"]])
        token = page["NextToken"] and {"NextToken": page["NextToken"]}
    assert pages == [
        [("m1", [10, 4], "PartialData")],
        [("m1", [2], "Complete"), ("m2", [5], "PartialData")],
        [("m2", [1], "Complete")],
    ]


_FORMS = (
    *("@ + @", "@ / @", "@ ^ @", "@ < @", "@ AND @", "-@", "(@)", "[@, @]", "[]", "SUM(@)"),
    *("AVG(@)", "MIN(@)", "FILL(@, @)", "IF(@, @, @)", "IF(@, @)", "RATE(@)", "LOG(@)", "CEIL(@)"),
    *("SORT(@, AVG, ASC, @)", "TIME_SERIES(@)", "METRICS(@)", "PERIOD(@)", "SEARCH('#', 'Sum', @)"),
)
_LEAVES = ("m1", "m2", "m1", "0", "60", "1e308", "-1", "REPEAT", "LINEAR", "'x'", "METRICS()")
_NOISE = (*"{}(),=\"'\\ [é\0", " OR ", " NOT ", "Shop", "Store", "north", ":a")


def _random_expression(chance, depth):
    if not depth or chance.random() < 0.2:
        return chance.choice(_LEAVES)
    first, *rest = chance.choice(_FORMS).split("@")
    text = first + "".join(_random_expression(chance, depth - 1) + each for each in rest)
    return text.replace("#", "".join(chance.choices(_NOISE, k=chance.randrange(6))))


async def test_random_expressions_give_finite_values_or_a_refusal(ask):
    chance, answered = random.Random(1), 0
    for _ in range(600):
        text = _random_expression(chance, 3)
        if chance.random() < 0.2:
            cut = chance.randrange(len(text))
            text = text[:cut] + chance.choice(_NOISE) + text[cut + 1 :]
        with suppress(AwsError):
            results = await ask(text)
            assert all(math.isfinite(x) for each in results.values() for x in each.values()), text
            answered += 1
    assert answered > 50
