"""CloudWatch's calls for alarms."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final

from aws_api import tags
from aws_api.cloudwatch.alarms import describe, history
from aws_api.cloudwatch.alarms.model import ACTIONS, Alarm, Status, alarm_of
from aws_api.cloudwatch.alarms.monitor import Monitor
from aws_api.cloudwatch.model import dimensions_of, invalid
from aws_api.cloudwatch.service import Operation, Parameters
from aws_api.paging import by, number, page
from aws_api.sqlite_file import SqliteFile
from aws_api.wire.errors import AwsError

Result = dict[str, Any]

_LISTED_AT_ONCE: Final = 50
_METRIC_ALARM: Final = "MetricAlarm"
_BAD_PAGE: Final = "InvalidNextToken"
_BAD_TAGS: Final = "InvalidParameterValueException"
_MAX_NESTING: Final = 100


class AlarmCalls:
    """The handlers of CloudWatch's alarm calls. `operations` holds them for `CloudWatch`."""

    def __init__(self, monitor: Monitor, file: SqliteFile) -> None:
        self._monitor = monitor
        self._file = file
        self.operations: Mapping[str, Operation] = {
            "PutMetricAlarm": self._put,
            "DeleteAlarms": self._delete,
            "DescribeAlarms": self._describe,
            "DescribeAlarmsForMetric": self._describe_for_metric,
            "DescribeAlarmHistory": self._history,
            "SetAlarmState": self._set_state,
            "EnableAlarmActions": partial(self._switch_actions, on=True),
            "DisableAlarmActions": partial(self._switch_actions, on=False),
            "TagResource": self._change_tags,
            "UntagResource": self._change_tags,
            "ListTagsForResource": self._list_tags,
        }

    async def _put(self, parameters: Parameters) -> Result:
        alarm = alarm_of(parameters, self._monitor.region, self._monitor.clock())
        given = tags.added({}, parameters.get("Tags", ()), _BAD_TAGS)
        await self._monitor.put(replace(alarm, tags=given))
        return {}

    async def _delete(self, parameters: Parameters) -> Result:
        await self._monitor.delete(parameters["AlarmNames"])
        return {}

    async def _described(self, alarms: list[Alarm]) -> list[Result]:
        monitor = self._monitor
        return [
            describe.metric_alarm(monitor.region, each, await monitor.status(each))
            for each in sorted(alarms, key=lambda each: each.name)
        ]

    async def _describe(self, parameters: Parameters) -> Result:
        if parameters.get("AlarmNames") and "AlarmNamePrefix" in parameters:
            raise invalid("AlarmNames and AlarmNamePrefix cannot be combined.")
        listed = [each for each in self._monitor.alarms.values() if _is_listed(each, parameters)]
        state = parameters.get("StateValue")
        found = [x for x in await self._described(listed) if state in {None, x["StateValue"]}]
        most = parameters.get("MaxRecords", _LISTED_AT_ONCE)
        shown, token = page(found, by("AlarmName"), parameters.get("NextToken"), most, _BAD_PAGE)
        return {"MetricAlarms": shown, "CompositeAlarms": [], "NextToken": token}

    async def _describe_for_metric(self, parameters: Parameters) -> Result:
        dimensions = dimensions_of(parameters.get("Dimensions", ()))
        others = parameters.keys() - {"Dimensions"}
        found = [
            each
            for each in self._monitor.alarms.values()
            if all(each.definition.get(key) == parameters[key] for key in others)
            and dimensions_of(each.definition["Dimensions"]) == dimensions
        ]
        return {"MetricAlarms": await self._described(found)}

    async def _history(self, parameters: Parameters) -> Result:
        if "AlarmContributorId" in parameters or not _wants_metric_alarms(parameters):
            return {"AlarmHistoryItems": []}
        most = parameters.get("MaxRecords", 100)
        wanted = history.Selection(
            alarm=parameters.get("AlarmName"),
            kind=parameters.get("HistoryItemType"),
            since=parameters["StartDate"].timestamp() if "StartDate" in parameters else 0,
            until=parameters["EndDate"].timestamp() if "EndDate" in parameters else math.inf,
            ascending=parameters.get("ScanBy") == "TimestampAscending",
            after=number(parameters.get("NextToken"), _BAD_PAGE) or None,
            most=most + 1,
        )
        found = list((await self._file.run(partial(history.select, wanted=wanted))).items())
        items = [
            {
                "AlarmName": each.alarm,
                "AlarmType": _METRIC_ALARM,
                "Timestamp": datetime.fromtimestamp(each.at, UTC),
                "HistoryItemType": each.kind,
                "HistorySummary": each.summary,
                "HistoryData": each.data,
            }
            for _, each in found[:most]
        ]
        token = str(found[most - 1][0]) if len(found) > most else None
        return {"AlarmHistoryItems": items, "NextToken": token}

    async def _set_state(self, parameters: Parameters) -> Result:
        alarm = self._monitor.alarms.get(parameters["AlarmName"])
        if alarm is None:
            raise AwsError("ResourceNotFound", f"There is no alarm {parameters['AlarmName']}.")
        data = parameters.get("StateReasonData") or None
        if data and not _is_json(data):
            raise AwsError(
                "InvalidFormatFault", "StateReasonData is not JSON, or is too deeply nested."
            )
        state, reason = parameters["StateValue"], parameters["StateReason"]
        new = Status(state=state, reason=reason, data=data, at=self._monitor.clock())
        await self._monitor.set_state(alarm, new, by_hand=True)
        return {}

    async def _switch_actions(self, parameters: Parameters, *, on: bool) -> Result:
        for name in self._monitor.alarms.keys() & parameters["AlarmNames"]:
            alarm = self._monitor.alarms[name]
            self._monitor.replace(
                replace(alarm, definition={**alarm.definition, "ActionsEnabled": on})
            )
        return {}

    def _tagged(self, parameters: Parameters) -> Alarm:
        arn, prefix = parameters["ResourceARN"], describe.arn(self._monitor.region, "")
        alarm = self._monitor.alarms.get(arn.removeprefix(prefix))
        if alarm is None or not arn.startswith(prefix):
            raise AwsError("ResourceNotFoundException", f"There is no alarm {arn}.")
        return alarm

    async def _change_tags(self, parameters: Parameters) -> Result:
        alarm = self._tagged(parameters)
        kept = tags.removed(alarm.tags, parameters.get("TagKeys", ()))
        new = tags.added(kept, parameters.get("Tags", ()), _BAD_TAGS)
        self._monitor.replace(replace(alarm, tags=new))
        return {}

    async def _list_tags(self, parameters: Parameters) -> Result:
        return {"Tags": tags.listed(self._tagged(parameters).tags)}


def _wants_metric_alarms(parameters: Parameters) -> bool:
    return _METRIC_ALARM in (parameters.get("AlarmTypes") or [_METRIC_ALARM])


def _is_listed(alarm: Alarm, parameters: Parameters) -> bool:
    """Whether an alarm matches the filters of DescribeAlarms.

    There are no composite alarms, so a filter for parents or children matches nothing.
    """
    actions = (each for key in ACTIONS.values() for each in alarm.definition[key])
    prefix = parameters.get("ActionPrefix")
    return (
        _wants_metric_alarms(parameters)
        and not {"ChildrenOfAlarmName", "ParentsOfAlarmName"} & parameters.keys()
        and alarm.name in (parameters.get("AlarmNames") or [alarm.name])
        and alarm.name.startswith(parameters.get("AlarmNamePrefix", ""))
        and (prefix is None or any(each.startswith(prefix) for each in actions))
    )


def _is_json(text: str) -> bool:
    """Whether a text is valid JSON with few enough arrays and objects.

    The alarm history nests it further, which must not exceed Python's recursion limit.
    """
    if text.count("[") + text.count("{") > _MAX_NESTING:
        return False
    try:
        json.loads(text)
    except ValueError:
        return False
    return True
