"""What an application does through an RDS Proxy, which its private endpoints do not see."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from boreal.local import cluster
from boreal.operations.application_login import proxies_of
from boreal.operations.aws_traffic import api_metrics
from boreal.recovery.evidence import Symptoms


class ProxyUse:
    """Observes the use of one proxy from now on."""

    def __init__(self, data_dir: Path, name: str) -> None:
        self._config, self._name = cluster.load(data_dir), name
        self._first = self._last = self._reader_borrows()

    @property
    def ports(self) -> set[int]:
        """The ports of the proxy's endpoints."""
        proxies = (each for each in proxies_of(self._config) if each.name == self._name)
        return {int(address.rpartition(":")[2]) for each in proxies for address in each.addresses}

    def added_to(self, symptoms: Symptoms) -> Symptoms:
        """Count each transaction at a READ_ONLY endpoint as a connection to the reader endpoint.

        The proxy does not tell which reader served it, so it counts for every instance.
        """
        self._last = max(self._last, self._reader_borrows())
        if not (reads := self._last - self._first):
            return symptoms
        opened = {str(x): symptoms.opened.get(x, 0) + reads for x in self._config.instance_names}
        return replace(
            symptoms, reader_connections=symptoms.reader_connections + reads, opened=opened
        )

    def _reader_borrows(self) -> int:
        wanted = "boreal_proxy_borrows_total", {"proxy": self._name, "pool": "readers"}
        samples = api_metrics(self._config.data_dir)
        return int(sum(each.value for each in samples if (each.name, each.labels) == wanted))
