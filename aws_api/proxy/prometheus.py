"""The proxies' Prometheus metrics, from their last reports. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from prometheus_client import Metric

from boreal.observability.metrics import counters, gauges
from boreal.rpc.generated.proxy_pb2 import ProxyReport

_OF_ENDPOINTS: Final = {
    "clients": ("clients", "Clients that are logged in."),
    "accepted": ("accepted_total", "Connections from clients."),
    "failed_logins": ("failed_logins_total", "Logins that were refused."),
    "queries": ("queries_total", "Statements that were passed on."),
}
_OF_POOLS: Final = {
    "connections": ("connections", "Connections to the database."),
    "borrowed": ("borrowed_connections", "Connections that clients use."),
    "pinned": ("pinned_connections", "Connections that clients keep until they leave."),
    "allowed": ("allowed_connections", "The pool's limit; 0 until it is known."),
    "borrows": ("borrows_total", "Times that a client got a connection."),
    "waited_s": ("borrow_wait_seconds_total", "The time that clients waited for connections."),
}
"""The name and help text of each pool metric, by the field of the report that has its value."""


def families(
    reports: Mapping[str, ProxyReport | None], endpoints: Mapping[str, str]
) -> Iterator[Metric]:
    """The Prometheus metric families of all proxies.

    `reports` are by the proxies' names. `endpoints` has the name for each endpoint's id.
    """
    yield gauges(
        "boreal_proxy_up",
        "Whether the proxy's process runs, and listens at all its endpoints.",
        ("proxy",),
        (
            ((proxy,), report is not None and not any(each.error for each in report.listeners))
            for proxy, report in reports.items()
        ),
    )
    running = {proxy: report for proxy, report in reports.items() if report}
    yield counters(
        "boreal_proxy_sessions_total",
        "Clients that have logged in.",
        ("proxy",),
        (((proxy,), report.sessions) for proxy, report in running.items()),
    )
    yield counters(
        "boreal_proxy_pinned_sessions_total",
        "Sessions that were pinned, by the statement without its literals.",
        ("proxy", "reason", "statement"),
        (
            ((proxy, each.reason, each.statement), each.sessions)
            for proxy, report in running.items()
            for each in report.pins
        ),
    )
    listeners: dict[tuple[str, str], object] = {}
    pools: dict[tuple[str, str], object] = {}
    for proxy, report in reports.items():
        if report:
            listeners |= {(proxy, endpoints.get(x.id, x.id)): x for x in report.listeners}
            pools |= {(proxy, "writer"): report.writer, (proxy, "readers"): report.readers}
    for label, parts, fields in (
        ("endpoint", listeners, _OF_ENDPOINTS),
        ("pool", pools, _OF_POOLS),
    ):
        for field, (name, text) in fields.items():
            family = counters if name.endswith("_total") else gauges
            rows = [(labels, getattr(part, field)) for labels, part in parts.items()]
            yield family(f"boreal_proxy_{name}", text, ("proxy", label), rows)
