"""The list of a local fleet's RDS proxies, which the AWS API derives from its records."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from boreal.model.proxy_runtime import ProxySummary
from boreal.system.files import write_atomic

_FILE: Final = "aws/proxies.json"


class ProxyList(NamedTuple):
    """A fleet's RDS proxies, and the port at which the AWS API serves their and the Data API's
    metrics.
    """

    proxies: Sequence[ProxySummary] = ()
    metrics_port: int | None = None


def read(fleet: Path) -> ProxyList:
    """Read a fleet's list of RDS proxies. It is empty if the file is missing or invalid, until that
    is rewritten.
    """
    try:
        stored = json.loads((fleet / _FILE).read_text())
        return ProxyList([ProxySummary(**x) for x in stored["proxies"]], stored["metrics_port"])
    except OSError, ValueError, KeyError, TypeError:
        return ProxyList()


def write(fleet: Path, listed: ProxyList) -> None:
    """Replace a fleet's list of RDS proxies."""
    stored = listed._asdict() | {"proxies": [each._asdict() for each in listed.proxies]}
    write_atomic(fleet / _FILE, json.dumps(stored) + "\n")
