"""The selection of a browser tab, all of which is in the URL so that links keep it. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Final
from urllib.parse import urlencode

from boreal.client.insights import DIMENSIONS
from boreal.errors import BadUsage
from boreal.names import FIRST, check_name

RANGES_S: Final = {"5m": 300, "15m": 900, "1h": 3600, "6h": 21_600, "24h": 86_400, "7d": 604_800}
_CHOICES: Final[Mapping[str, tuple[str, ...]]] = {
    "range": tuple(RANGES_S),
    "by": tuple(DIMENSIONS),
}
_MOST_CHARACTERS: Final = 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """What a browser tab shows, as given by the URL's query parameters."""

    cluster: str = FIRST
    """The selected cluster's name in the catalog."""
    range: str = "5m"
    instance: str = ""
    """The DBInstanceIdentifier of the selected instance; empty for the writer."""
    by: str = "sql"
    """The dimension by which load is ranked."""
    key: str = ""
    """The id of the selected row in the ranking of load; empty for none."""
    log: str = ""
    """The selected log export, such as `postgresql`; empty for the writer's log file."""
    filter: str = ""
    """The text or filter pattern that the shown log lines must match."""
    warehouse: str = ""
    """The WORKGROUP/DATABASE in which the SQL editor runs statements; empty for the cluster."""

    @classmethod
    def parse(cls, query: Mapping[str, str]) -> Selection:
        """Read a selection from query parameters. Raises BadUsage for an unknown or invalid one."""
        known = [each.name for each in fields(cls)]
        for name, value in query.items():
            if name not in known:
                raise BadUsage(f"{name[:80]!r} is not a parameter; use {', '.join(known)}")
            if len(value) > _MOST_CHARACTERS:
                raise BadUsage(f"{name} has more than {_MOST_CHARACTERS} characters")
            if name in _CHOICES and value not in _CHOICES[name]:
                choices = ", ".join(_CHOICES[name])
                raise BadUsage(f"{name} cannot be {value[:80]!r}; use {choices}")
        check_name(query.get("cluster", FIRST))
        return cls(**query)

    @property
    def range_s(self) -> int:
        """The length of the time range, which ends now."""
        return RANGES_S[self.range]

    def of_cluster(self, name: str) -> Selection:
        """Return a selection of the cluster `name` that keeps only the time range."""
        return Selection(cluster=name, range=self.range)

    def url(self, path: str) -> str:
        """Return the URL of the page at `path` with this selection, leaving out defaults."""
        values = ((each, getattr(self, each.name)) for each in fields(self))
        query = urlencode({each.name: value for each, value in values if value != each.default})
        return f"{path}?{query}" if query else path
