"""Goal: alarms change state as CloudWatch's do, and each change is recorded and published once.

Method: the pure evaluation gets the examples of CloudWatch's user guide. The calls go through boto3
to the real server and metric store, on a clock that the tests move.
"""

import math
from datetime import UTC, datetime

import pytest

from aws_api.cloudwatch.alarms import history
from aws_api.cloudwatch.alarms.evaluation import Missing, Rule, decide
from aws_api.cloudwatch.alarms.model import alarm_of
from aws_api.wire.errors import AwsError
from tests.support.aws_api.notifying import refused

RULE = {"ComparisonOperator": "GreaterThanThreshold", "Threshold": 5.0, "EvaluationPeriods": 1}
METRIC = {"Namespace": "App", "MetricName": "Errors", "Dimensions": [{"Name": "a", "Value": "b"}]}
SIMPLE = {"AlarmName": "errors", **RULE, **METRIC, "Statistic": "Maximum", "Period": 10}
QUERY = {"Id": "m", "MetricStat": {"Metric": METRIC, "Period": 60, "Stat": "Sum"}}


@pytest.mark.parametrize(
    ("to_alarm", "points", "expected"),
    [  # X breaches, 0 does not; states for missing, ignore, breaching, notBreaching; = is no change
        (3, "0-X-X", "OOOO"),
        (3, "0----", "OOOO"),
        (3, "-----", "I=AO"),
        (3, "0XX-X", "AAAA"),
        (3, "--X--", "A=AO"),
        (3, "----X", "I=AO"),
        (3, "---X-", "I=AO"),
        (3, "XXXX0", "OOOO"),
        (2, "0-X-X", "AAAA"),
        (2, "00X0X", "AAAA"),
        (2, "0-X--", "OOAO"),
        (2, "----0", "OOAO"),
        (2, "---X-", "A=AO"),
        (2, "----X", "I=AO"),
    ],
)
def test_missing_data_with_three_evaluation_periods(to_alarm, points, expected):
    values = [{"X": 6, "0": 5}.get(each) for each in points]
    rule = {
        "comparison": "GreaterThanThreshold",
        "threshold": 5,
        "periods": 3,
        "to_alarm": to_alarm,
    }
    verdicts = [decide(Rule(**rule, missing=missing), values) for missing in Missing]
    assert "".join(each.state[0] if each else "=" for each in verdicts) == expected


def report(notifying, value, period_s=10):
    """Report a value, let its period end, and evaluate."""
    datum = {"MetricName": "Errors", "Dimensions": METRIC["Dimensions"], "StorageResolution": 1}
    at = datetime.fromtimestamp(notifying.now, UTC)
    notifying.cloudwatch.put_metric_data(
        Namespace="App", MetricData=[{**datum, "Value": value, "Timestamp": at}]
    )
    notifying.now += period_s + 2 - notifying.now % period_s
    notifying.evaluate()


def test_each_change_of_state_is_published_once(notifying, subscriber, topic):
    cloudwatch = notifying.cloudwatch
    actions = {key: [topic] for key in ("AlarmActions", "OKActions", "InsufficientDataActions")}
    cloudwatch.put_metric_alarm(**SIMPLE, **actions)
    for value in (1, 9, 8):
        report(notifying, value)
    notifying.drain()
    notifying.restart()
    report(notifying, 7)
    cloudwatch.put_metric_alarm(**{**SIMPLE, "Threshold": 7}, **actions)
    notifying.evaluate()
    notifying.now += 30
    notifying.evaluate()
    cloudwatch.disable_alarm_actions(AlarmNames=["errors"])
    report(notifying, 9)
    notifying.drain()

    states = [each["NewStateValue"] for each in subscriber.messages()]
    assert states == ["OK", "ALARM", "OK", "INSUFFICIENT_DATA"]
    assert subscriber.notifications()[1]["Subject"] == 'ALARM: "errors" in eu-north-1'
    alarm = subscriber.messages()[1]
    assert (alarm["OldStateValue"], alarm["Trigger"]["Statistic"]) == ("OK", "MAXIMUM")
    assert alarm["Trigger"]["Dimensions"] == [{"name": "a", "value": "b"}]
    assert "[9]" in alarm["NewStateReason"]
    pages = cloudwatch.get_paginator("describe_alarm_history").paginate(
        HistoryItemType="StateUpdate", PaginationConfig={"PageSize": 2}
    )
    summaries = pages.search("AlarmHistoryItems[].HistorySummary")
    assert [each.split()[-1] for each in summaries] == ["ALARM", *reversed(states)]


def test_an_alarm_on_metric_math(notifying, subscriber, topic):
    queries = [{**QUERY, "ReturnData": False}, {"Id": "e", "Expression": "m * 2"}]
    notifying.cloudwatch.put_metric_alarm(
        AlarmName="math", **RULE, Metrics=queries, AlarmActions=[topic]
    )
    report(notifying, 2, 60)
    assert (
        notifying.cloudwatch.describe_alarms(StateValue="OK")["MetricAlarms"][0]["Metrics"]
        == queries
    )
    report(notifying, 3, 60)
    subscriber.wait(1)
    assert subscriber.messages()[0]["Trigger"]["Metrics"][1]["Expression"] == "m * 2"
    queries[1]["Expression"] = "unknown * 2"
    with refused("ValidationError", "unknown"):
        notifying.cloudwatch.put_metric_alarm(AlarmName="math", **RULE, Metrics=queries)


def test_alarms_are_listed_tagged_set_and_deleted(notifying, monkeypatch):
    cloudwatch = notifying.cloudwatch
    absent = "arn:aws:sns:eu-north-1:111122223333:absent"
    for name in ("b", "ab", "aa", "b"):
        tags = [{"Key": "team", "Value": name}]
        cloudwatch.put_metric_alarm(
            **{**SIMPLE, "AlarmName": name}, Tags=tags, AlarmActions=[absent + name]
        )

    def names(**parameters):
        pages = cloudwatch.get_paginator("describe_alarms").paginate(
            **parameters, PaginationConfig={"PageSize": 2}
        )
        return list(pages.search("MetricAlarms[].AlarmName"))

    assert names() == ["aa", "ab", "b"]
    assert names(AlarmNamePrefix="a", ActionPrefix=absent + "ab") == ["ab"]
    assert names(AlarmTypes=["CompositeAlarm"]) == []
    found = cloudwatch.describe_alarms_for_metric(**METRIC)["MetricAlarms"]
    assert len(found) == 3
    assert not cloudwatch.describe_alarms_for_metric(**METRIC, Period=60)["MetricAlarms"]
    arn = found[2]["AlarmArn"]
    cloudwatch.tag_resource(ResourceARN=arn, Tags=[{"Key": "tier", "Value": "1"}])
    cloudwatch.untag_resource(ResourceARN=arn, TagKeys=["team"])
    cloudwatch.put_metric_alarm(**{**SIMPLE, "AlarmName": "b"}, AlarmActions=[absent])
    assert cloudwatch.list_tags_for_resource(ResourceARN=arn)["Tags"] == [
        {"Key": "tier", "Value": "1"}
    ]

    monkeypatch.setattr(history, "MAX_ITEMS", 2)
    cloudwatch.set_alarm_state(AlarmName="b", StateValue="ALARM", StateReason="a test")
    assert names(StateValue="ALARM") == ["b"]
    items = cloudwatch.describe_alarm_history(ScanBy="TimestampAscending")["AlarmHistoryItems"]
    assert [each["HistorySummary"] for each in items] == [
        "Alarm updated from INSUFFICIENT_DATA to ALARM",
        f"Failed to execute action {absent}",
    ]
    notifying.evaluate()
    assert names(StateValue="ALARM") == []
    cloudwatch.delete_alarms(AlarmNames=["aa", "b", "never"])
    notifying.restart()
    assert names() == ["ab"]
    with refused("ResourceNotFound"):
        cloudwatch.set_alarm_state(AlarmName="b", StateValue="OK", StateReason="gone")


def test_what_cannot_be_evaluated_or_carried_out_is_refused():
    with_queries = {"AlarmName": "math", **RULE}
    slower = {"Id": "n", "ReturnData": False, "MetricStat": {**QUERY["MetricStat"], "Period": 300}}
    for given, reason in [
        ({**SIMPLE, "Period": 5}, "multiple of 60"),
        ({**SIMPLE, "Period": 60, "EvaluationPeriods": 1441}, "86400 seconds"),
        ({**SIMPLE, "DatapointsToAlarm": 2}, "DatapointsToAlarm"),
        ({**SIMPLE, "Threshold": math.nan}, "finite"),
        ({**SIMPLE, "TreatMissingData": "zero"}, "TreatMissingData"),
        ({**SIMPLE, "ExtendedStatistic": "p99"}, "either Statistic"),
        ({**SIMPLE, "ThresholdMetricId": "band"}, "ThresholdMetricId"),
        ({**SIMPLE, "ComparisonOperator": "LessThanLowerThreshold"}, "anomaly"),
        ({**SIMPLE, "OKActions": ["arn:aws:automate:us-west-2:ec2:stop"]}, "SNS topics"),
        ({**SIMPLE, "AlarmName": "\x1b[2J"}, "control characters"),
        ({**SIMPLE, "Metrics": [QUERY]}, "cannot be combined"),
        (with_queries, "either Metrics"),
        ({**with_queries, "Metrics": [QUERY, {**QUERY, "Id": "n"}]}, "Exactly one"),
        ({**with_queries, "Metrics": [QUERY, slower]}, "same period"),
        ({**with_queries, "Metrics": [{"Id": "e", "Expression": "MAX(SEARCH ('a'))"}]}, "SEARCH"),
    ]:
        with pytest.raises(AwsError, match=reason):
            alarm_of(given, "us-west-2", 0)
