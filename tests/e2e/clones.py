"""Other clusters beside that of a test: made, dropped and looked at."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from boreal.local.cluster import directory_of
from tests.e2e.local import LocalCluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.waiting import TIMEOUT_S


@contextmanager
def clone(cluster: LocalCluster, name: str, *options: str) -> Iterator[LocalCluster]:
    cluster.boreal("clone", name, *options, timeout_s=TIMEOUT_S)
    try:
        yield LocalCluster(directory_of(cluster.directory, name))
    finally:
        cluster.boreal("drop", name, "--yes", timeout_s=TIMEOUT_S)


def volumes(cluster: LocalCluster) -> set[Path]:
    """The copies that the storage nodes keep, also of what was dropped a moment ago."""
    return set(cluster.directory.glob("sn-*/volumes/[!.]*"))


def writers(cluster: LocalCluster) -> dict[str, str | None]:
    """Who writes, by the name of the cluster."""
    found = json.loads(cluster.boreal("clusters", "--json"))
    return {each["name"]: each["writer"] for each in found}


def names(cluster: LocalCluster) -> list[str]:
    return list(writers(cluster))


@contextmanager
def created(fleet, name, *options, verb="create"):
    """A cluster by `boreal create`, `clone` or `restore` with these options; then dropped.

    A clone is much faster than a new database.
    """
    home = directory_of(fleet.directory, name)
    try:
        fleet.boreal(verb, name, *options)
        is_mysql = LocalCluster(home).config.engine == "mysql"
        yield MysqlCluster(home) if is_mysql else LocalCluster(home)
    finally:
        if home.exists():
            fleet.boreal("drop", name, "--yes")
