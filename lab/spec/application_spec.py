"""The `application` section of an experiment file. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from lab.spec.document import Value

DEFAULT_STALE_DNS_S = 5.0
MAX_STALE_DNS_S = 600.0
DEFAULT_START_TIMEOUT_S = 60.0
MAX_START_TIMEOUT_S = 3600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplicationSpec:
    """The application under test: a program that runs through `boreal exec`, and its options."""

    run: str
    """The shell command that runs the application."""
    stale_dns_s: float = DEFAULT_STALE_DNS_S
    silent: bool = False
    addresses: bool = False
    proxy: str = ""
    """The RDS Proxy that the application connects through; empty for none."""
    start_timeout_s: float = DEFAULT_START_TIMEOUT_S
    """How long the application may take to start, that is, until the command workloads succeed."""
    closes_idle_sessions: bool = False
    """Whether to test first that the application survives the closing of its idle sessions.

    It is restarted after that.
    """


def parse_application(value: Value) -> ApplicationSpec:
    """Parse the `application` section of an experiment file. Raises BadUsage."""
    fields = value.fields(("run", "stale-dns", "silent", "addresses", "start-timeout"))
    if "run" not in fields or fields["run"].is_empty or "\0" in fields["run"].text():
        value.refuse("the application needs a command: write `run: ./my-server`")

    def flag(name: str) -> bool:
        given = fields[name].plain() if name in fields else False
        if not isinstance(given, bool):
            fields[name].refuse(f"`{name}` is true or false")
        return given

    def duration_s(name: str, least_s: float, most_s: float, default_s: float) -> float:
        return fields[name].duration_s(least_s, most_s) if name in fields else default_s

    return ApplicationSpec(
        run=fields["run"].text(),
        stale_dns_s=duration_s("stale-dns", 0, MAX_STALE_DNS_S, DEFAULT_STALE_DNS_S),
        silent=flag("silent"),
        addresses=flag("addresses"),
        start_timeout_s=duration_s(
            "start-timeout", 1, MAX_START_TIMEOUT_S, DEFAULT_START_TIMEOUT_S
        ),
    )
