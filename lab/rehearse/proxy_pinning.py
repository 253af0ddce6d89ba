"""How many of an application's sessions an RDS Proxy has pinned, and for which statements. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from prometheus_client.samples import Sample

_SHOWN_STATEMENTS: Final = 5
_SESSIONS: Final = "boreal_proxy_sessions_total"
_PINNED: Final = "boreal_proxy_pinned_sessions_total"


@dataclass(frozen=True, slots=True, kw_only=True)
class PinnedBy:
    """The sessions that one statement has pinned."""

    statement: str
    """The statement, with `?` for its literals; empty if the proxy does not know it."""
    reason: str
    sessions: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Pinning:
    """The sessions of one proxy during a scenario."""

    proxy: str
    sessions: int
    pinned: int
    statements: tuple[PinnedBy, ...]
    """What has pinned them, the most frequent first."""

    @property
    def lines(self) -> list[str]:
        """The share of pinned sessions and the most frequent statements, as lines of a result."""
        if not self.sessions:
            return [f"the application opened no session through the proxy {self.proxy}"]
        share = f"{self.pinned} of {self.sessions} sessions ({self.pinned / self.sessions:.0%})"
        return [
            f"the proxy {self.proxy} pinned {share}",
            *(
                f"{each.sessions} of them: {each.statement or each.reason}"
                for each in self.statements[:_SHOWN_STATEMENTS]
            ),
        ]


def pinning(proxy: str, before: Iterable[Sample], after: Iterable[Sample]) -> Pinning:
    """Compare two scrapes of the AWS API's metrics. After a restart of the proxy, only the second
    counts.
    """
    first, last = _counts(proxy, before), _counts(proxy, after)
    added = last - first if first <= last else last
    statements = tuple(
        PinnedBy(statement=statement, reason=reason, sessions=count)
        for (name, reason, statement), count in added.most_common()
        if name == _PINNED
    )
    return Pinning(
        proxy=proxy,
        sessions=added[_SESSIONS, "", ""],
        pinned=sum(each.sessions for each in statements),
        statements=statements,
    )


def _counts(proxy: str, samples: Iterable[Sample]) -> Counter[tuple[str, str, str]]:
    return Counter(
        {
            (x.name, x.labels.get("reason", ""), x.labels.get("statement", "")): int(x.value)
            for x in samples
            if x.name in {_SESSIONS, _PINNED} and x.labels["proxy"] == proxy
        }
    )
