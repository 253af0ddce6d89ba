"""The alarms of a cluster: their list, and the actions that create and delete one."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

from boreal.client.aws import AwsClient
from boreal.client.durations import format_seconds
from boreal.errors import BadUsage
from boreal.model.plurals import counted
from boreal_console.commands import Action, AwsCommand, Field
from boreal_console.fleet import described, instances_of
from boreal_console.formatting import UNKNOWN, local_time
from boreal_console.nodes import BAD, GOOD, IDLE, Child, Node, badge, card, node, offer, table

Alarm = Mapping[str, Any]
_STATES: Final = {
    "ALARM": ("in alarm", BAD),
    "INSUFFICIENT_DATA": ("no data", IDLE),
    "OK": ("OK", GOOD),
}
"""The label and tone of each alarm state, the most urgent first."""
_SIGNS: Final = {
    "GreaterThanThreshold": ">",
    "GreaterThanOrEqualToThreshold": "≥",
    "LessThanThreshold": "<",
    "LessThanOrEqualToThreshold": "≤",
}
_MOST_SHOWN: Final = 50


def fetch(client: AwsClient, cluster: str) -> list[Alarm]:
    """Fetch all alarms of the account, the most urgent first. The call blocks.

    Each gets the key `Own`, which is false if it names only other clusters or instances.
    """
    own = {cluster, *instances_of(described(client, cluster))}
    found = []
    for alarm in client.every_page("cloudwatch", "describe_alarms")["MetricAlarms"]:
        stats = (each["MetricStat"] for each in alarm.get("Metrics", ()) if "MetricStat" in each)
        metrics = (alarm, *(each["Metric"] for each in stats))
        dimensions = (each for metric in metrics for each in metric.get("Dimensions", ()))
        named = {each["Value"] for each in dimensions if each["Name"].startswith("DB")}
        found.append({**alarm, "Own": not named or bool(named & own)})
    return sorted(found, key=lambda each: list(_STATES).index(each["StateValue"]))


def listing(cluster: str, alarms: Sequence[Alarm], metrics: Sequence[str]) -> Node:
    """The card of the cluster's alarms."""
    own = [each for each in alarms if each["Own"]]
    body = node("p.quiet", "No alarm watches this cluster.")
    if own:
        body = table(("Alarm", "State", "Condition", "Since", ">"), map(_row, own[:_MOST_SHOWN]))
    more = node("p.quiet", f"The first {_MOST_SHOWN} of {len(own)}.") if own[_MOST_SHOWN:] else None
    create = _create(cluster, metrics, {each["AlarmName"] for each in alarms})
    return card("Alarms", body, more, aside=[offer(create)])


def _row(alarm: Alarm) -> list[Child]:
    name, since = alarm["AlarmName"], alarm.get("StateUpdatedTimestamp")
    delete = Action(
        label="Delete",
        title=f"Delete {name}",
        effect="Deletes the alarm. Its subscribers get no further notifications.",
        command=lambda _: AwsCommand("cloudwatch", "delete_alarms", {"AlarmNames": [name]}),
        destructive=True,
    )
    return [
        node("strong", name),
        badge(*_STATES[alarm["StateValue"]]),
        node("div", _condition(alarm), node(".detail", alarm.get("StateReason", ""))),
        node("time", local_time(since.timestamp()) if since else UNKNOWN),
        node(".actions", offer(delete, "small")),
    ]


def _condition(alarm: Alarm) -> str:
    operator, periods = alarm["ComparisonOperator"], alarm["EvaluationPeriods"]
    statistic = alarm.get("Statistic") or alarm.get("ExtendedStatistic")
    what = f"{statistic} of {alarm['MetricName']}" if "MetricName" in alarm else "Expression"
    needed = alarm.get("DatapointsToAlarm", periods)
    when = f"in {needed} of {counted(periods, 'period')}"
    if needed == periods and "Period" in alarm:
        when = f"for {format_seconds(periods * alarm['Period'])}"
    return f"{what} {_SIGNS.get(operator, operator)} {alarm.get('Threshold', 0):,.12g} {when}"


def _create(cluster: str, metrics: Sequence[str], taken: set[str]) -> Action:
    def command(given: Mapping[str, str]) -> AwsCommand:
        if not given["name"]:
            raise BadUsage("enter a name")
        if given["name"] in taken:  # PutMetricAlarm would replace it
            raise BadUsage("an alarm has this name; choose another one")
        parameters = {
            "AlarmName": given["name"],
            "Namespace": "AWS/RDS",
            "MetricName": given["metric"],
            "Dimensions": [{"Name": "DBClusterIdentifier", "Value": cluster}],
            "Statistic": "Average",
            "Period": 60,
            "EvaluationPeriods": 1,
            "ComparisonOperator": given["operator"],
            "Threshold": _threshold(given["threshold"]),
        }
        return AwsCommand("cloudwatch", "put_metric_alarm", parameters)

    fields = (
        Field(name="name", label="Name"),
        Field(name="metric", label="Metric", value=metrics[0], choices={x: x for x in metrics}),
        Field(name="operator", label="Comparison", value=next(iter(_SIGNS)), choices=_SIGNS),
        Field(name="threshold", label="Threshold", hint="in CloudWatch's unit, such as bytes"),
    )
    effect = "Compares the cluster's average of each minute with a threshold."
    label = "Create alarm"
    return Action(label=label, title=label, effect=effect, fields=fields, command=command)


def _threshold(text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not math.isfinite(value):
        raise BadUsage("enter the threshold as a number, such as 80 or 0.5")
    return value
