"""A cluster's events, and the newest lines of its logs."""

from __future__ import annotations

import re
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from nicegui import ui

from boreal.client.aws import AwsClient, AwsRefusal
from boreal.client.event_severity import Severity, severity_of
from boreal.errors import BadUsage
from boreal.rpc.generated.control_pb2 import Event
from boreal_console.commands import Action, AwsCommand, boreal
from boreal_console.dialogs import text_input
from boreal_console.fleet import described
from boreal_console.formatting import local_time, number
from boreal_console.nodes import (
    BAD,
    GOOD,
    IDLE,
    WARNING,
    Node,
    badge,
    card,
    choice,
    empty,
    node,
    offer,
    prose,
    table,
)
from boreal_console.selection import Selection
from boreal_console.tab import Tab

_TONES: Final = {
    Severity.ROUTINE: IDLE,
    Severity.SUCCESS: GOOD,
    Severity.WARNING: WARNING,
    Severity.FAILURE: BAD,
}
_EXPORTS: Final = {"aurora-postgresql": ("postgresql",), "aurora-mysql": ("error", "slowquery")}
_MOST_EVENTS: Final = 100
_MOST_LINES: Final = 200
_MOST_PAGES: Final = 5
_LINE_CHARACTERS: Final = 4000


@dataclass(frozen=True, slots=True, kw_only=True)
class _Line:
    text: str
    at: str = ""
    source: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Log:
    cluster: Mapping[str, Any]
    kinds: Sequence[str]
    lines: Sequence[_Line]
    """The log's lines, the newest first."""
    complete: bool = True


def build(tab: Tab) -> None:
    """Build the page with the selected cluster's events and logs."""

    list_all = boreal(tab.fleet.setup, "events", cluster=tab.selection.cluster)

    async def events() -> list[Node]:
        found = await tab.fleet.control.of(tab.selection.cluster).events()
        return [events_card(found, list_all.text)]

    async def lines() -> list[Node]:
        selection, cluster = tab.selection, await tab.fleet.identifier(tab.selection.cluster)
        log = await tab.fleet.with_aws(lambda client: _fetch(client, cluster, selection))
        options = {"": "Writer's log file", **{each: f"Export: {each}" for each in log.kinds}}
        kinds = choice("Log", options, selection.log, lambda x: tab.select(log=x))
        ranges = tab.range_choice() if selection.log else None
        header.show([node("h2", "Logs"), node(".actions", ranges, kinds)])
        return _lines(log, selection)

    tab.live(events, 2.0)
    with ui.element("section").classes("panel").props("aria-label=Logs"):
        header = tab.view(ui.element("header"))
        header.show([node("h2", "Logs")])
        hint = 'Text in the log file; in an export a pattern, such as: ERROR -"duplicate key"'
        pattern = text_input("Filter", tab.selection.filter, hint).classes("inset")
        pattern.props("debounce=400 maxlength=1024")
        pattern.on_value_change(lambda event: tab.select(filter=event.value or ""))
        tab.live(lines, 3.0, ui.element("div"))


def events_card(events: Sequence[Event], command: str) -> Node:
    """The card of the newest events, however old they are. `command` lists all."""
    cut = prose("p.quiet", f"The newest {_MOST_EVENTS} of {len(events)}. `{command}` lists all.")
    shown = node(".limited", events_table(events[-_MOST_EVENTS:]), tabindex="0")
    return card("Events", shown, cut if len(events) > _MOST_EVENTS else None)


def events_table(events: Sequence[Event]) -> Node:
    """Return a table of the events, the newest first."""
    rows = []
    for event in reversed(events):
        kind = Event.Kind.Name(event.kind)
        rows.append(
            (
                node("time", local_time(event.unix_ms / 1000)),
                badge(kind.replace("_", " ").lower(), _TONES[severity_of(event)]),
                event.identifier or event.instance,
                event.text or event.message,
                f"{number(event.took_ms / 1000)} s" if event.took_ms else "",
            )
        )
    none = node("p.quiet", "Nothing has happened yet.")
    return table(("Time", "Event", "Instance", "Message", "Took>"), rows) if rows else none


def _fetch(client: AwsClient, identifier: str, selection: Selection) -> _Log:
    cluster = described(client, identifier)
    exported = cluster.get("EnabledCloudwatchLogsExports", ())
    kinds = list(dict.fromkeys((*_EXPORTS[cluster["Engine"]], *exported)))
    if not selection.log:
        return _Log(cluster=cluster, kinds=kinds, lines=_file(client, cluster, selection.filter))
    if selection.log not in kinds:
        raise BadUsage(f"this cluster has no log {selection.log!r}, only {', '.join(kinds)}")
    group = f"/aws/rds/cluster/{identifier}/{selection.log}"
    groups = client.call("logs", "describe_log_groups", logGroupNamePrefix=group)["logGroups"]
    lines, complete = _exported(client, group, selection) if groups else ([], True)
    return _Log(cluster=cluster, kinds=kinds, lines=lines, complete=complete)


def _file(client: AwsClient, cluster: Mapping[str, Any], containing: str) -> list[_Line]:
    """The end of the writer's log, or of the first instance's while there is no writer."""
    if not (members := sorted(cluster["DBClusterMembers"], key=lambda x: not x["IsClusterWriter"])):
        return []
    instance = {"DBInstanceIdentifier": members[0]["DBInstanceIdentifier"]}
    try:
        files = client.every_page("rds", "describe_db_log_files", **instance)["DescribeDBLogFiles"]
    except AwsRefusal as refusal:
        if not refusal.aws_code.startswith("DBInstanceNotReady"):
            raise
        return [_Line(text=refusal.message)]
    main = [x for x in files if x["Size"] and re.fullmatch(r"error/.*(?<!\.csv)", x["LogFileName"])]
    if not main:
        return []
    answer = client.call(
        "rds",
        "download_db_log_file_portion",
        **instance,
        LogFileName=max(main, key=lambda x: x["LastWritten"])["LogFileName"],
        NumberOfLines=10_000 if containing else _MOST_LINES,
    )
    lines = reversed(answer.get("LogFileData", "").splitlines())
    return [_Line(text=x) for x in lines if containing in x][:_MOST_LINES]


def _exported(client: AwsClient, group: str, selection: Selection) -> tuple[list[_Line], bool]:
    """Return the newest matching lines of a log group, and whether the whole range was read."""
    request = {
        "logGroupName": group,
        "startTime": round((time.time() - selection.range_s) * 1000),
        "filterPattern": selection.filter,
        "startFromHead": False,
        "limit": _MOST_LINES,
    }
    events, token = [], None
    for _ in range(_MOST_PAGES):
        answer = client.call("logs", "filter_log_events", **request)
        events += answer["events"]
        request["nextToken"] = token = answer.get("nextToken")
        if not token or len(events) >= _MOST_LINES:
            break
    lines = [
        _Line(text=x["message"], at=local_time(x["timestamp"] / 1000), source=x["logStreamName"])
        for x in events[:_MOST_LINES]
    ]
    return lines, not token


def _lines(log: _Log, selection: Selection) -> list[Node]:
    exported = log.cluster.get("EnabledCloudwatchLogsExports", ())
    parts = []
    if selection.log and selection.log not in exported:
        enable = offer(_export(log.cluster["DBClusterIdentifier"], selection.log), "primary")
        explanation = "An export keeps the lines of all instances in CloudWatch Logs."
        parts.append(empty("subject", "This log is not exported", explanation, enable))
    elif not log.lines:
        parts.append(empty("search_off", "No lines", "Try a longer range, or another filter."))
    if log.lines:
        rows = (
            node("li", node("span.source", x.source, title=x.at), _shortened(x.text))
            for x in log.lines
        )
        parts.append(node("ol.log", *rows, tabindex="0", aria_label="Log lines, the newest first"))
    if not log.complete:
        parts.append(node("p.quiet", "There may be older lines. Narrow the range or the filter."))
    return parts


def _shortened(text: str) -> str:
    return text if len(text) <= _LINE_CHARACTERS else f"{text[:_LINE_CHARACTERS]}…"


def _export(cluster: str, kind: str) -> Action:
    parameters = {
        "DBClusterIdentifier": cluster,
        "CloudwatchLogsExportConfiguration": {"EnableLogTypes": [kind]},
        "ApplyImmediately": True,
    }
    return Action(
        label="Export",
        title=f"Export the {kind} log",
        effect="Copies this log of every instance to CloudWatch Logs. Nothing restarts.",
        command=lambda _: AwsCommand("rds", "modify_db_cluster", parameters),
    )
