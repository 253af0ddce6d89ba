"""Prepares a released data directory for a start here, and asks its questions."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from boreal.urls import with_database
from tests.e2e.local import LocalCluster
from tests.support.waiting import TIMEOUT_S

RELEASED = Path(__file__).parent


def with_ports(config: Any, ports: Iterator[int]) -> Any:
    """A cluster.json or service.json of any release, with other ports."""
    if isinstance(config, list):
        return [with_ports(entry, ports) for entry in config]
    if not isinstance(config, dict):
        return config
    return {
        name: next(ports) if name == "port" or name.endswith("_port") else with_ports(entry, ports)
        for name, entry in config.items()
    }


def answers(cluster: LocalCluster, name: str) -> str:
    """What the cluster says today to the questions of then."""
    asked = subprocess.run(
        [
            *(cluster.engine.tool("psql"), shop(cluster), "-qAtX", "--set=ON_ERROR_STOP=1"),
            f"--file={RELEASED / f'{name}.sql'}",
        ],
        stdout=subprocess.PIPE,
        text=True,
        timeout=TIMEOUT_S,
        check=True,
    )
    return asked.stdout


def shop(cluster: LocalCluster) -> str:
    return with_database(cluster.dsn, "shop")
