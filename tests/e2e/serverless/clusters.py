"""Further clusters in the shared fleet."""

from __future__ import annotations

from contextlib import contextmanager

from boreal.local.cluster import directory_of
from tests.e2e.local import LocalCluster
from tests.e2e.mysql.cluster import MysqlCluster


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
