"""The host names under which `boreal exec` serves a cluster. Pure.

They follow AWS's patterns, by which its drivers recognize an endpoint's kind. Where AWS has an ID
for the account, they have `boreal`, so no name is one of a real cluster.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

ACCOUNT_ID: Final = "boreal"
SUFFIX: Final = "rds.amazonaws.com"


@dataclass(frozen=True, slots=True)
class HostNames:
    """The names in one region. Clusters, instances and endpoints are given by their identifiers."""

    region: str

    def writer(self, cluster: str) -> str:
        """The cluster endpoint."""
        return f"{cluster}.cluster-{self._domain}"

    def reader(self, cluster: str) -> str:
        """The reader endpoint."""
        return f"{cluster}.cluster-ro-{self._domain}"

    def custom(self, endpoint: str) -> str:
        """A custom endpoint."""
        return f"{endpoint}.cluster-custom-{self._domain}"

    def instance(self, instance: str) -> str:
        """An instance endpoint. AWS's drivers put an instance's `server_id` here."""
        return f"{instance}.{self._domain}"

    @property
    def zones(self) -> tuple[str, ...]:
        """The domains of the four kinds of name."""
        kinds = (self.writer, self.reader, self.custom, self.instance)
        return tuple(name("").removeprefix(".") for name in kinds)

    @property
    def _domain(self) -> str:
        return f"{ACCOUNT_ID}.{self.region}.{SUFFIX}"
