"""Writes WAL, and reads which part of it the storage nodes keep."""

from __future__ import annotations

from boreal.types import parse_lsn
from tests.e2e.local import NODES, LocalCluster
from tests.support.waiting import until


def write_log(cluster: LocalCluster, size_mib: int) -> None:
    """Write WAL that changes no page, then commit."""
    with cluster.connect() as connection:
        for _ in range(size_mib):
            connection.execute(
                "select pg_logical_emit_message(false, 'fill', repeat('x', 1048576))"
            )
        connection.execute("insert into filled values (1)")


def go_on(cluster: LocalCluster, bundles: int) -> None:
    """Take this many bundles, with a segment of WAL before each."""
    for _ in range(bundles):
        write_log(cluster, 16)
        cluster.take_bundle()


def starts(cluster: LocalCluster) -> dict[str, int]:
    """The start of each reporting node's WAL."""
    nodes = cluster.status()["storage"]
    return {node["name"]: parse_lsn(node["log_start"]) for node in nodes if node["log_start"]}


def moved_past(cluster: LocalCluster, lsn: int) -> dict[str, int]:
    def moved() -> dict[str, int] | None:
        now = starts(cluster)
        return now if len(now) == len(NODES) and min(now.values()) > lsn else None

    return until(moved, "every node to drop log")


def scl(cluster: LocalCluster, name: str) -> int:
    (node,) = [node for node in cluster.status()["storage"] if node["name"] == name]
    return parse_lsn(node["scl"])
