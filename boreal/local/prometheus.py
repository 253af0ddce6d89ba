"""Tells Prometheus where a local cluster's processes serve their metrics (file_sd_config)."""

from __future__ import annotations

import json
from collections.abc import Container
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from boreal.files import write_atomic
from boreal.local import proxy_list
from boreal.names import CONTROL, ENDPOINTS, FIRST, HOST, REPLICATOR, WAREHOUSE

if TYPE_CHECKING:
    from boreal.local.cluster import ClusterConfig


def targets(config: ClusterConfig, started: Container[str] = ()) -> list[dict[str, Any]]:
    """Every process of the first cluster; of another one only the `started` instances.

    The label `instance` is the process's name, because its address may change. A storage node's
    page process is a component of its own, under the node's name.
    """

    def target(port: int, instance: str, component: str, **labels: str) -> dict[str, Any]:
        known = {"instance": instance, "component": component, **labels}
        return {"targets": [f"{HOST}:{port}"], "labels": known}

    if not config.is_first:
        # Each cluster has a db-1, and most queries are by instance.
        return [
            target(each.metrics_port, f"{config.name}/{each.name}", "compute", cluster=config.name)
            for each in config.compute
            if each.name in started
        ]
    groups = [
        target(config.fleet.control_metrics_port, CONTROL, "control"),
        target(config.fleet.endpoints_metrics_port, ENDPOINTS, "endpoints"),
    ]
    if config.fleet.replicators:
        groups.append(target(config.fleet.replicator_metrics_port, REPLICATOR, "replicator"))
    if config.fleet.warehouses:
        groups.append(target(config.fleet.warehouse_metrics_port, WAREHOUSE, "warehouse"))
    if port := proxy_list.read(config.fleet.directory).metrics_port:
        groups.append(target(port, "aws", "aws"))
    for node in config.fleet.storage:
        groups.append(target(node.metrics_port, node.name, "storage", zone=node.zone))
        if node.keeps_pages:
            groups.append(target(node.pages_metrics_port, node.name, "pages", zone=node.zone))
    return groups + [
        target(each.metrics_port, each.name, "compute", cluster=FIRST) for each in config.compute
    ]


def write_targets(config: ClusterConfig, started: Container[str] = ()) -> None:
    """Bring the cluster's file up to date. A paused cluster has none, so no target is down."""
    path = config.data_dir / "prometheus-targets.json"
    if not config.is_first:  # all in one directory: Prometheus takes a pattern for file names only
        path = config.data_dir.with_suffix(".json")
    groups = targets(config, started)
    if not groups:
        path.unlink(missing_ok=True)
        return
    content = json.dumps(groups, indent=2) + "\n"
    with suppress(FileNotFoundError):
        if path.read_bytes() == content.encode():
            return
    write_atomic(path, content, mode=0o644)  # no secret, and Prometheus is another user
