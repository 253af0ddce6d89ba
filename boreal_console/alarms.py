"""The alarms of a cluster: their list, and the actions that create and delete one."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from enum import Enum, auto
from functools import partial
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
_IDENTIFIERS: Final = {"DBClusterIdentifier", "DBInstanceIdentifier"}
_BY_HIGHEST: Final = {"DatabaseConnections"}
"""The offered metrics whose sample for a minute is that minute's highest value."""
_TAKEN: Final = "an alarm has this name; choose another one"


class Subject(Enum):
    """What an alarm watches, as seen from one cluster's page."""

    OWN = auto()
    """The cluster or one of its instances, or no database at all."""
    OTHER = auto()
    DELETED = auto()
    """Clusters and instances of which none exists. As on AWS, their alarms remain."""


def fetch(client: AwsClient, cluster: str) -> list[Alarm]:
    """Fetch all alarms of the account, the most urgent first. The call blocks.

    Each gets the key `Subject`.
    """
    alarms = client.every_page("cloudwatch", "describe_alarms")["MetricAlarms"]
    own, existing = {cluster, *instances_of(described(client, cluster))}, set()
    if any(_databases(each) - own for each in alarms):
        for kind in ("Cluster", "Instance"):
            listed = client.every_page("rds", f"describe_db_{kind.lower()}s")[f"DB{kind}s"]
            existing |= {each[f"DB{kind}Identifier"] for each in listed}

    def subject(named: set[str]) -> Subject:
        if not named or named & own:
            return Subject.OWN
        return Subject.OTHER if named & existing else Subject.DELETED

    found = [{**each, "Subject": subject(_databases(each))} for each in alarms]
    return sorted(found, key=lambda each: list(_STATES).index(each["StateValue"]))


def _databases(alarm: Alarm) -> set[str]:
    """The identifiers of the clusters and instances that an alarm's metrics name."""
    stats = (each["MetricStat"] for each in alarm.get("Metrics", ()) if "MetricStat" in each)
    metrics = (alarm, *(each["Metric"] for each in stats))
    dimensions = (each for metric in metrics for each in metric.get("Dimensions", ()))
    return {each["Value"] for each in dimensions if each["Name"] in _IDENTIFIERS}


def listing(cluster: str, alarms: Sequence[Alarm], metrics: Sequence[str]) -> list[Node]:
    """The card of the cluster's alarms, and one for those of deleted clusters if there are any."""
    own = [each for each in alarms if each["Subject"] is Subject.OWN]
    orphans = [each for each in alarms if each["Subject"] is Subject.DELETED]
    body = _table(own) if own else [node("p.quiet", "No alarm watches this cluster.")]
    create = _create(cluster, metrics, {each["AlarmName"] for each in alarms})
    cards = [card("Alarms", *body, aside=[offer(create)])]
    if orphans:
        cards.append(card("Alarms of deleted clusters and instances", *_table(orphans)))
    return cards


def _table(alarms: Sequence[Alarm]) -> list[Node]:
    rows = table(("Alarm", "State", "Condition", "Since", ">"), map(_row, alarms[:_MOST_SHOWN]))
    more = node("p.quiet", f"The first {_MOST_SHOWN} of {len(alarms)}.")
    return [rows, more] if alarms[_MOST_SHOWN:] else [rows]


def _row(alarm: Alarm) -> list[Child]:
    name, since = alarm["AlarmName"], alarm.get("StateUpdatedTimestamp")
    watched, is_orphan = ", ".join(sorted(_databases(alarm))), alarm["Subject"] is Subject.DELETED
    delete = Action(
        label="Delete",
        title=f"Delete {name}",
        effect="Deletes the alarm. Its subscribers get no further notifications.",
        command=lambda _: AwsCommand("cloudwatch", "delete_alarms", {"AlarmNames": [name]}),
        destructive=True,
    )
    return [
        node("div", node("strong", name), node(".detail", watched) if is_orphan else None),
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
        if given["name"] in taken:
            raise BadUsage(_TAKEN)
        by_highest = given["metric"] in _BY_HIGHEST
        parameters = {
            "AlarmName": given["name"],
            "Namespace": "AWS/RDS",
            "MetricName": given["metric"],
            "Dimensions": [{"Name": "DBClusterIdentifier", "Value": cluster}],
            "Statistic": "Maximum" if by_highest else "Average",
            "Period": 60,
            "EvaluationPeriods": 1,
            "ComparisonOperator": given["operator"],
            "Threshold": _threshold(given["threshold"]),
        }
        value = "highest value of any instance" if by_highest else "average over the instances"
        note = f"The {value} in each minute counts."
        is_free = partial(_check_free, given["name"])
        return AwsCommand("cloudwatch", "put_metric_alarm", parameters, note, is_free)

    fields = (
        Field(name="name", label="Name"),
        Field(name="metric", label="Metric", value=metrics[0], choices={x: x for x in metrics}),
        Field(name="operator", label="Comparison", value=next(iter(_SIGNS)), choices=_SIGNS),
        Field(name="threshold", label="Threshold", hint="in CloudWatch's unit, such as bytes"),
    )
    effect = "Compares a metric of the cluster with a threshold, once a minute."
    label = "Create alarm"
    return Action(label=label, title=label, effect=effect, fields=fields, command=command)


def _check_free(name: str, client: AwsClient) -> None:
    """Raise BadUsage if an alarm has this name, because PutMetricAlarm would replace it."""
    if client.call("cloudwatch", "describe_alarms", AlarmNames=[name])["MetricAlarms"]:
        raise BadUsage(_TAKEN)


def _threshold(text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not math.isfinite(value):
        raise BadUsage("enter the threshold as a number, such as 80 or 0.5")
    return value
