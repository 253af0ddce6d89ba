"""The month's projected bill on Aurora, as Standard and as I/O-Optimized."""

from __future__ import annotations

from typing import Final

from boreal.client.durations import format_seconds
from boreal.cost.bill import IO_OPTIMIZED, MONTH_HOURS, STANDARD, TITLES, Bill, Charges, ClusterBill
from boreal.cost.estimate import estimate
from boreal.model.sizes import size
from boreal_console.charts import LINE_COLORS, legend
from boreal_console.commands import Action, AwsCommand
from boreal_console.nodes import (
    GOOD,
    IDLE,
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
    table,
)
from boreal_console.tab import Tab

_PARTS: Final = dict(zip(("Compute", "Storage", "I/O"), LINE_COLORS, strict=False))
_WITHIN_S: Final = 60.0


def build(tab: Tab) -> None:
    """Build the page with the projected monthly bill."""

    async def content() -> list[Node | None]:
        period_s = tab.selection.range_s
        bill = await tab.fleet.with_aws(lambda aws: estimate(aws, period_s=period_s), _WITHIN_S)
        title = "A month on Aurora, at the rate of this range"
        if not bill.clusters:
            none = empty("payments", "No measurements yet", "The first ones take about a minute.")
            return [card(title, none, aside=[tab.range_choice()])]
        parts = legend((name, color, None) for name, color in _PARTS.items())
        return [
            _figures(bill),
            card(title, _bills(bill), aside=[parts, tab.range_choice()]),
            card("Measured usage", _usage(bill)),
            *(notice(each, WARNING) for each in bill.omissions),
        ]

    tab.live(content, 10.0)


def _both(bill: Bill | ClusterBill) -> dict[str, Charges]:
    return {STANDARD: bill.standard, IO_OPTIMIZED: bill.io_optimized}


def _figures(bill: Bill) -> Node:
    prices = bill.prices
    totals = {
        "As configured": bill.as_configured,
        **{f"All {TITLES[kind]}": charges for kind, charges in _both(bill).items()},
    }
    unit = f"{prices.currency} for {MONTH_HOURS} hours"
    return node(
        ".figures",
        *(figure(label, each.to_text()["total"], unit) for label, each in totals.items()),
        figure("Prices", prices.region, f"as of {prices.date}"),
    )


def _bills(bill: Bill) -> Node:
    most = max(charges.total for each in bill.clusters for charges in _both(each).values()) or 1
    clusters = sorted(bill.clusters, key=lambda each: -round(each.standard.total))
    rows = (_row(each, kind, most) for each in clusters for kind in _both(each))
    amounts = (*(f"{name}>" for name in _PARTS), f"Total, {bill.prices.currency}>")
    return node(".bills", table(("Cluster", "Storage type", "", *amounts, ">"), rows))


def _row(bill: ClusterBill, kind: str, most: float) -> list[Child]:
    charges = _both(bill)[kind]
    amounts = (charges.compute, charges.storage, charges.io)
    parts = (
        node("span", style=f"width: {100 * amount / most:.1f}%; background: {color}")
        for amount, color in zip(amounts, _PARTS.values(), strict=True)
    )
    *texts, total = charges.to_text().values()
    cheaper = badge("cheaper", GOOD) if kind == bill.cheaper else None
    switch = badge("current", IDLE) if kind == bill.storage_type else _switch(bill.name, kind)
    return [
        node("strong", bill.name if kind == STANDARD else ""),
        TITLES[kind],
        node(".bar", *parts, aria_hidden="true"),
        *texts,
        node("b", total),
        node(".actions", cheaper, switch),
    ]


def _switch(cluster: str, kind: str) -> Node:
    parameters = {"DBClusterIdentifier": cluster, "StorageType": kind, "ApplyImmediately": True}
    action = Action(
        label="Switch",
        title=f"Switch {cluster} to {TITLES[kind]}",
        effect="Changes which prices apply. The cluster works as before. It can switch to "
        f"{TITLES[IO_OPTIMIZED]} only once in 30 days, and to {TITLES[STANDARD]} at any time.",
        command=lambda _: AwsCommand("rds", "modify_db_cluster", parameters),
    )
    return offer(action, "small")


def _usage(bill: Bill) -> Node:
    headings = ("Read I/Os>", "Write I/Os>", "Volume>", "ACU hours>", "Instance hours>")
    rows: list[list[Child]] = [
        [
            node("strong", each.name),
            format_seconds(round(each.usage.metered_s)),
            *(f"{count:,.0f}" for count in (each.usage.read_ios, each.usage.write_ios)),
            "unknown" if each.usage.volume_bytes is None else size(round(each.usage.volume_bytes)),
            *(f"{s / 3600:,.2f}" for s in (each.usage.acu_s, sum(each.usage.instance_s.values()))),
        ]
        for each in bill.clusters
    ]
    return table(("Cluster", "Measured for", *headings), rows)
