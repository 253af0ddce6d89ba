"""Handlers of the CloudWatch Logs API. Each call is one transaction."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Any, Final

from aws_api import names, paging
from aws_api.logs import reading
from aws_api.logs.arguments import group_name, invalid, name_in
from aws_api.logs.store import LogStore
from aws_api.logs.tables import DAY_MS, Event, Group, Stream, Tables
from aws_api.rds.context import Parameters, Result
from aws_api.tags import MAX_TAGS, removed
from aws_api.wire.errors import AwsError
from boreal.errors import NotNow

_CLASS: Final = "STANDARD"
_PAGE_SIZE: Final = 50
_RETENTION_DAYS: Final = (
    *(1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365, 400, 545, 731),
    *(1096, 1827, 2192, 2557, 2922, 3288, 3653),
)
_BATCH_BYTES: Final = 1 << 20
_OLDEST_MS: Final = 14 * DAY_MS
_NEWEST_MS: Final = 2 * 3_600_000
_UNSUPPORTED: Final = {
    "kmsKeyId": "Boreal has no keys of KMS: logs are in a file that only its owner may read.",
    "deletionProtectionEnabled": "log groups have no deletion protection. Deny the call in IAM.",
    "accountIdentifiers": "there are no other accounts.",
    "entity": "there are no entities.",
}
"""Parameters that are refused rather than ignored, with the reason."""


class CloudWatchLogs:
    """The handler of the calls of CloudWatch Logs (`logs`)."""

    def __init__(self, store: LogStore, region: str) -> None:
        self._store = store
        self._region = region
        self._calls: dict[str, Callable[[Tables, Parameters], Result | None]] = {
            "DescribeLogGroups": self._describe_groups,
            "DescribeLogStreams": self._describe_streams,
            "GetLogEvents": reading.get_events,
            "FilterLogEvents": reading.filter_events,
            "CreateLogGroup": _create_group,
            "DeleteLogGroup": _delete_group,
            "PutRetentionPolicy": _set_retention,
            "DeleteRetentionPolicy": _set_retention,
            "CreateLogStream": _create_stream,
            "DeleteLogStream": _delete_stream,
            "PutLogEvents": _put_events,
            **dict.fromkeys(("TagResource", "TagLogGroup"), _tag),
            **dict.fromkeys(("UntagResource", "UntagLogGroup"), _untag),
            **dict.fromkeys(("ListTagsForResource", "ListTagsLogGroup"), _list_tags),
        }

    async def __call__(
        self, operation: str, parameters: dict[str, Any], caller: object
    ) -> Mapping[str, Any]:
        """Handle a call. Raises AwsError."""
        call = self._calls.get(operation)
        if call is None:
            raise AwsError("InvalidOperationException", f"Boreal has no {operation}.")
        for name, why in _UNSUPPORTED.items():
            if parameters.get(name):
                raise invalid(f"Leave {name} out: {why}")
        try:
            return await self._store.run(lambda tables: call(tables, parameters)) or {}
        except NotNow as error:
            raise AwsError("ServiceUnavailableException", error.message, status=503) from error

    def _arn(self, group: Group) -> str:
        return names.arn(self._region, "log-group", group.name, service="logs")

    def _describe_groups(self, tables: Tables, parameters: Parameters) -> Result:
        page, token = _paged(
            _chosen_groups(tables.group_names(), parameters), lambda name: (name,), parameters
        )
        shown = [
            {
                "logGroupName": group.name,
                "creationTime": group.created_ms,
                "retentionInDays": group.retention_days,
                "metricFilterCount": 0,
                "arn": f"{self._arn(group)}:*",
                "storedBytes": tables.stored_bytes(group),
                "logGroupClass": _CLASS,
                "logGroupArn": self._arn(group),
                "deletionProtectionEnabled": False,
            }
            for group in map(tables.group, page)
        ]
        return {"logGroups": shown, "nextToken": token}

    def _describe_streams(self, tables: Tables, parameters: Parameters) -> Result:
        group = tables.group(group_name(parameters))
        order = parameters.get("orderBy", "LogStreamName")
        prefix = parameters.get("logStreamNamePrefix", "")
        if prefix and order != "LogStreamName":
            raise invalid("Cannot order by LastEventTime with a logStreamNamePrefix.")
        found = [each for each in tables.streams(group) if each.name.startswith(prefix)]
        page, token = _paged(
            found,
            lambda each: (
                (each.name,) if order == "LogStreamName" else (each.last_ms or 0, each.name)
            ),
            parameters,
        )
        shown = [
            {
                "logStreamName": stream.name,
                "creationTime": stream.created_ms,
                "firstEventTimestamp": tables.first_ms(stream),
                "lastEventTimestamp": stream.last_ms,
                "lastIngestionTime": stream.ingested_ms,
                "arn": f"{self._arn(group)}:log-stream:{stream.name}",
                "storedBytes": stream.size_bytes,
            }
            for stream in page
        ]
        return {"logStreams": shown, "nextToken": token}


def _chosen_groups(found: list[str], parameters: Parameters) -> list[str]:
    filters = {"logGroupNamePrefix", "logGroupNamePattern", "logGroupIdentifiers"}
    if len(filters & parameters.keys()) > 1:
        raise invalid(f"Give at most one of {', '.join(sorted(filters))}.")
    if parameters.get("logGroupClass", _CLASS) != _CLASS:
        return []
    if "logGroupIdentifiers" in parameters:
        return sorted(set(map(name_in, parameters["logGroupIdentifiers"])).intersection(found))
    prefix, part = (
        parameters.get("logGroupNamePrefix", ""),
        parameters.get("logGroupNamePattern", ""),
    )
    return [name for name in found if name.startswith(prefix) and part in name]


def _paged[T](
    found: Sequence[T], key: Callable[[T], paging.Key], parameters: Parameters
) -> tuple[Sequence[T], str | None]:
    most = parameters.get("limit", _PAGE_SIZE)
    return paging.page(
        found,
        key,
        parameters.get("nextToken"),
        most,
        "InvalidParameterException",
        descending=parameters.get("descending", False),
    )


def _create_group(tables: Tables, parameters: Parameters) -> None:
    if parameters.get("logGroupClass", _CLASS) != _CLASS:
        raise invalid(f"Boreal has only the log group class {_CLASS}.")
    tables.create_group(parameters["logGroupName"], parameters.get("tags", {}))


def _delete_group(tables: Tables, parameters: Parameters) -> None:
    tables.delete_group(tables.group(parameters["logGroupName"]))


def _set_retention(tables: Tables, parameters: Parameters) -> None:
    days = parameters.get("retentionInDays")
    if days is not None and days not in _RETENTION_DAYS:
        raise invalid(f"Invalid retention value. Valid values are: {list(_RETENTION_DAYS)}")
    tables.update_group(replace(tables.group(parameters["logGroupName"]), retention_days=days))


def _create_stream(tables: Tables, parameters: Parameters) -> None:
    tables.create_stream(tables.group(parameters["logGroupName"]), parameters["logStreamName"])


def _stream(tables: Tables, parameters: Parameters) -> Stream:
    return tables.stream(tables.group(parameters["logGroupName"]), parameters["logStreamName"])


def _delete_stream(tables: Tables, parameters: Parameters) -> None:
    tables.delete_stream(_stream(tables, parameters))


def _put_events(tables: Tables, parameters: Parameters) -> Result:
    """Handle PutLogEvents: append a batch to a stream. As on AWS, sequence tokens are ignored."""
    events = [Event(each["timestamp"], each["message"]) for each in parameters["logEvents"]]
    if sum(each.size_bytes for each in events) > _BATCH_BYTES:
        raise invalid(f"Upload too large: a batch has at most {_BATCH_BYTES} bytes.")
    if any(before.at_ms > after.at_ms for before, after in pairwise(events)):
        raise invalid("Log events in a single PutLogEvents request must be in chronological order.")
    oldest_ms = tables.group(parameters["logGroupName"]).oldest_ms(tables.now_ms)
    too_old = sum(each.at_ms < tables.now_ms - _OLDEST_MS for each in events)
    expired = sum(each.at_ms < oldest_ms for each in events)
    end = sum(each.at_ms <= tables.now_ms + _NEWEST_MS for each in events)
    accepted = events[max(too_old, expired) : end]
    if accepted and accepted[-1].at_ms - accepted[0].at_ms > DAY_MS:
        raise invalid("The log events of a single PutLogEvents request cannot span over 24 hours.")
    tables.append(_stream(tables, parameters), accepted)
    rejected = {
        "tooOldLogEventEndIndex": too_old or None,
        "expiredLogEventEndIndex": expired or None,
        "tooNewLogEventStartIndex": end if end < len(events) else None,
    }
    return {"rejectedLogEventsInfo": rejected if len(accepted) < len(events) else None}


def _tagged(tables: Tables, parameters: Parameters) -> Group:
    return tables.group(parameters.get("logGroupName") or name_in(parameters["resourceArn"]))


def _tag(tables: Tables, parameters: Parameters) -> None:
    group = _tagged(tables, parameters)
    tags = {**group.tags, **parameters["tags"]}
    if len(tags) > MAX_TAGS:
        raise AwsError("TooManyTagsException", f"A log group has at most {MAX_TAGS} tags.")
    tables.update_group(replace(group, tags=tags))


def _untag(tables: Tables, parameters: Parameters) -> None:
    group = _tagged(tables, parameters)
    kept = removed(group.tags, parameters.get("tagKeys") or parameters.get("tags", ()))
    tables.update_group(replace(group, tags=kept))


def _list_tags(tables: Tables, parameters: Parameters) -> Result:
    return {"tags": _tagged(tables, parameters).tags}
