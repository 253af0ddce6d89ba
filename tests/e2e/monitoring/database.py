"""A running cluster of either engine, as the `boreal` command and the AWS API know it."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import pytest

from tests.e2e.local import LocalCluster
from tests.support.waiting import until

MYSQL_IS_LONG = ("postgres", pytest.param("mysql", marks=pytest.mark.long))
"""The engines of a slow test in which little depends on the engine."""


@dataclass(frozen=True)
class Database:
    engine: str
    """`postgres` or `mysql`."""
    name: str
    """Its DBClusterIdentifier, and its name for `boreal --cluster`."""
    cluster: LocalCluster
    """For SQL and for `boreal` commands; a `MysqlCluster` for MySQL."""
    rds: Any

    def describe(self):
        (found,) = self.rds.describe_db_clusters(DBClusterIdentifier=self.name)["DBClusters"]
        return found

    def writer(self):
        """The DBInstance that writes now."""
        identifier = f"{self.name}-{self.cluster.writer_name()}"
        (found,) = self.rds.describe_db_instances(DBInstanceIdentifier=identifier)["DBInstances"]
        return found

    def modify(self, **options):
        """ModifyDBCluster. Monitoring that a test switches on may stay on."""
        until(lambda: self.describe()["Status"] == "available", f"{self.name} to be available")
        self.rds.modify_db_cluster(DBClusterIdentifier=self.name, ApplyImmediately=True, **options)

    @contextmanager
    def reader(self):
        """Yield the identifier of a second instance. Whichever reads afterwards is removed."""
        self.cluster.boreal("add-reader")
        try:
            yield f"{self.name}-{self.cluster.reader_names()[0]}"
        finally:
            for name in self.cluster.reader_names():
                self.cluster.boreal("remove-reader", name)
