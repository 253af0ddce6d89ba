"""The zero-ETL integrations of all clusters: their lag, and the state of each table."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from boreal.client.aws import AwsClient
from boreal.client.integrations import FAILED, SYNCED, Database, Integration, Integrations, Table
from boreal.model.plurals import counted
from boreal_console import cloudwatch, failovers
from boreal_console.charts import LINE_COLORS, Series, chart
from boreal_console.commands import Action, AwsCommand
from boreal_console.failovers import Failover
from boreal_console.formatting import UNKNOWN, number, sentence
from boreal_console.nodes import (
    BAD,
    GOOD,
    WARNING,
    Child,
    Node,
    badge,
    card,
    empty,
    figure,
    node,
    notice,
    offer,
    prose,
    table,
)
from boreal_console.sql.warehouse import choice_of
from boreal_console.tab import Tab

_MOST_TABLES: Final = 100
_READ_S: Final = 30.0
"""The timeout for reading the integrations. It is longer than the client waits for a warehouse that
hangs, so that the rest is still shown.
"""
_TONES: Final = {"active": GOOD, "needs_attention": BAD, "failed": BAD, SYNCED: GOOD, FAILED: BAD}
_HEADINGS: Final = ("Table", "State", "Reason or progress")


def build(tab: Tab) -> None:
    """Build the page of the zero-ETL integrations."""

    async def content() -> list[Node]:
        times = cloudwatch.periods(tab.selection)
        found, lags = await tab.fleet.with_aws(lambda client: _fetch(client, times), _READ_S)
        if not found:
            how = "`boreal integration create` keeps a copy of a cluster in the warehouse."
            return [card("Integrations", empty("sync_alt", "No integration", how))]
        sources = list({each.cluster for each in found})
        events = await asyncio.gather(*map(tab.fleet.known_events, sources))
        marks = {x: failovers.since(y, times.start) for x, y in zip(sources, events, strict=True)}
        cards = (_card(tab, each, lags[each.id], times, marks[each.cluster]) for each in found)
        return [_figures(found), *cards]

    tab.live(content, 2.0)


def _fetch(
    client: AwsClient, times: range
) -> tuple[list[Integration], Mapping[str, cloudwatch.Points]]:
    integrations = Integrations(client)
    found = integrations.with_details(integrations.listed())
    wanted = {
        each.id: cloudwatch.Metric("AWS/Redshift", "IntegrationLag", "IntegrationId", each.id)
        for each in found
    }
    return found, cloudwatch.fetch(client, wanted, times, "Maximum")


def _figures(integrations: Sequence[Integration]) -> Node:
    tables = [each for integration in integrations for each in integration.tables]
    lags = [each.lag_ms for each in integrations if each.lag_ms is not None]
    active = sum(each.status == "active" for each in integrations)
    failed = sum(each.state == FAILED for each in tables)
    copying = f"{sum(each.is_copying for each in tables):,} being copied"

    def known(count: int) -> str:
        return UNKNOWN if any(each.unavailable for each in integrations) else f"{count:,}"

    return node(
        ".figures",
        figure("Integrations", str(len(integrations)), f"{active} active"),
        figure("Highest lag", _lag(max(lags, default=None))),
        figure("Synced tables", known(sum(each.state == SYNCED for each in tables)), copying),
        figure("Failed tables", known(failed), tone=BAD if failed else ""),
    )


def _card(
    tab: Tab,
    integration: Integration,
    lags: cloudwatch.Points,
    times: range,
    marks: Sequence[Failover],
) -> Node:
    status = badge(integration.status.replace("_", " "), _TONES.get(integration.status, WARNING))
    problems = [notice(sentence(each)) for each in integration.errors]
    if integration.unavailable:
        problems.append(notice(f"Lag and tables are unknown: {integration.unavailable}", WARNING))
    body = node(".chart.none", "No data in this range")
    if lags:
        series = [Series(name="Lag", color=LINE_COLORS[0], points=lags)]
        body = chart("Lag", "seconds", series, (times.start, times[-1]), failovers=marks)
    heading = node("header", node("code", "IntegrationLag"), tab.range_choice())
    history = node("div", heading, body, failovers.legend(marks))
    return card(
        integration.name,
        node(".contents", *problems),
        node(".integration", _facts(tab, integration), history),
        *_tables(integration),
        aside=[status, offer(_deletion(integration), "small")],
    )


def _facts(tab: Tab, integration: Integration) -> Node:
    target: list[Child] = [node("code", integration.target)]
    if (workgroup := integration.workgroup) and not integration.is_iceberg:
        editor = tab.selection.of_cluster(tab.selection.cluster)
        choices = [choice_of(workgroup.name, x.name) for x in integration.databases if x.name]
        links = [node("a", x, href=replace(editor, warehouse=x).url("/sql")) for x in choices]
        target = [*links] or target
    facts: dict[str, Sequence[Child]] = {
        "Source": [integration.cluster],
        "Target": target,
        "Data filter": [node("code", integration.data_filter or "none")],
        "Lag": [_lag(integration.lag_ms)],
    }
    return node("dl", *(x for k, v in facts.items() for x in (node("dt", k), node("dd", *v))))


def _tables(integration: Integration) -> list[Node]:
    """Return the list of an integration's tables, with those that need attention first."""
    found = [(database, each) for database in integration.databases for each in database.tables]
    found.sort(key=lambda pair: (pair[1].state != FAILED, pair[1].state == SYNCED))
    shown = [table(_HEADINGS, (_row(*each) for each in found[:_MOST_TABLES]))] if found else []
    if (more := len(found) - _MOST_TABLES) > 0:
        text = f"{counted(more, 'more table')}: `boreal integration status` lists all."
        shown.append(prose("p.quiet", text))
    return shown


def _row(database: Database, of: Table) -> list[Child]:
    name = ".".join(filter(None, (database.source, of.schema, of.name)))
    reason = node("div", sentence(of.reason)) if of.reason else None
    return [
        node("strong", name),
        badge(of.state, _TONES.get(of.state, WARNING)),
        node("div", reason, _progress(of) if of.is_copying and of.copied_rows else None),
    ]


def _progress(of: Table) -> Node:
    """Show how far a table is copied, with a bar unless the row estimate is too low or missing."""
    if of.estimated_rows < of.copied_rows:
        return node(".progress", f"{counted(of.copied_rows, 'row')} copied")
    bar = node("progress", value=of.copied_rows, max=of.estimated_rows, aria_label="Copied")
    return node(".progress", bar, f"{of.copied_rows:,} of about {of.estimated_rows:,} rows")


def _lag(lag_ms: int | None) -> str:
    return UNKNOWN if lag_ms is None else f"{number(lag_ms / 1000)} s"


def _deletion(integration: Integration) -> Action:
    parameters = {"IntegrationIdentifier": integration.arn}
    return Action(
        label="Delete",
        title=f"Delete integration {integration.name}",
        effect="Replication ends. The data that it has replicated stays.",
        command=lambda _: AwsCommand("rds", "delete_integration", parameters),
        destructive=True,
    )
