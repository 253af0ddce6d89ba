"""The names in the shared stack, and the conditions that its tests wait for."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from lab.workloads.ledger_run import LedgerRun
from tests.deploy.composed import ComposedCluster
from tests.support.waiting import until

NODES = tuple(f"sn-{number}" for number in range(1, 7))
INSTANCES = ("db-1", "db-2", "db-3")


@dataclass(frozen=True)
class Running:
    """The cluster, and its ledger clients."""

    cluster: ComposedCluster
    ledger: LedgerRun

    def progress(self) -> None:
        """Every client gets a commit acknowledged that it had not asked for before."""
        self.ledger.progress()


def whole(cluster: ComposedCluster) -> None:
    """Wait until all nodes have all WAL, and there are a writer and two readers.

    A partitioned writer still reports that role for a moment.
    """

    def is_whole() -> bool:
        found = cluster.status()
        near = all(row["alive"] and row["lag_bytes"] < 65536 for row in found["storage"])
        serving = [row for row in found["compute"] if row["alive"] and row["takes_clients"]]
        return near and sorted(row["role"] for row in serving) == ["reader", "reader", "writer"]

    until(is_whole, "all nodes to catch up and all instances to serve")


def await_reader(cluster: ComposedCluster, dsn: str) -> None:
    """Wait until a reader answers. A reader endpoint leads to the writer while none is prompt."""
    until(lambda: cluster.query("select pg_is_in_recovery()", dsn) == [(True,)], "a reader")


def described(rds, name: str) -> dict[str, Any]:
    return rds.describe_db_clusters(DBClusterIdentifier=name)["DBClusters"][0]


def add_reader(cluster: ComposedCluster, name: str, identifier: str) -> None:
    cluster.account().client("rds").create_db_instance(
        DBClusterIdentifier=name,
        DBInstanceIdentifier=identifier,
        DBInstanceClass="db.t3.medium",
        Engine="aurora-postgresql",
    )


def delete_instance(cluster: ComposedCluster, identifier: str) -> None:
    """Delete an instance, and wait until its identifier is free: its container ends earlier."""
    rds = cluster.account().client("rds")
    rds.delete_db_instance(DBInstanceIdentifier=identifier)

    def identifiers() -> list[str]:
        return [each["DBInstanceIdentifier"] for each in rds.describe_db_instances()["DBInstances"]]

    until(lambda: identifier not in identifiers(), f"{identifier} to be deleted")


def await_containers(cluster: ComposedCluster, *names: str) -> None:
    wanted = dict.fromkeys(names, "running")
    until(lambda: cluster.runtime_containers() == wanted, f"exactly {names} to run")
