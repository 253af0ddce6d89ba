"""Counts the statements that reach a local cluster through an RDS Proxy or the Data API.

They bypass the endpoints of a rehearsal, so only the AWS API's metrics show them.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from prometheus_client.samples import Sample

from boreal.local import cluster, proxy_list
from boreal.names import FIRST
from boreal.recovery.endpoint_metrics import scrape

_TIMEOUT_S: Final = 0.5


def statements_through_aws(data_dir: Path) -> int:
    """Return a counter of the cluster's statements through an RDS Proxy or the Data API.

    It lags by up to two seconds. It is 0 whenever the fleet's AWS API does not answer, and falls
    when that or a proxy restarts.
    """
    fleet = cluster.fleet_of(data_dir)
    name = FIRST if fleet == data_dir else data_dir.name
    listed = proxy_list.read(fleet)
    proxies = {each.name for each in listed.proxies if each.cluster == name}

    def counts(sample: Sample) -> bool:
        if sample.name == "boreal_proxy_queries_total":
            return sample.labels["proxy"] in proxies
        return sample.name == "boreal_data_api_calls_total" and sample.labels["cluster"] == name

    return int(sum(each.value for each in api_metrics(data_dir) if counts(each)))


def api_metrics(data_dir: Path) -> list[Sample]:
    """The metrics of the fleet's proxies and Data API; none if the AWS API does not answer."""
    port = proxy_list.read(cluster.fleet_of(data_dir)).metrics_port
    return scrape(port, _TIMEOUT_S) if port else []
