"""Waits for a cluster's roles to settle, and for readers to replay."""

from __future__ import annotations

import asyncio
from typing import Any

import psycopg

from boreal.client.control import connect, if_reachable
from boreal.engines.postgres.wal_positions import FLUSH_LSN, REPLAY_LSN
from boreal.rpc.generated import compute_pb2, control_pb2
from compute_node.config import ADMIN
from tests.e2e.local import LocalCluster
from tests.support.waiting import until


def ask_control(cluster: LocalCluster, call):
    """Return the result of the coroutine `call(control_client)`."""

    async def ask():
        async with connect(cluster.config) as control:
            return await call(control)

    return asyncio.run(ask())


def settled(cluster: LocalCluster) -> control_pb2.ClusterStatus:
    """The cluster's status, once there is a writer and every other instance is a reader."""

    def status() -> control_pb2.ClusterStatus | None:
        found = ask_control(cluster, lambda control: if_reachable(control.cluster_status()))
        if found is None:
            return None
        alive = {each.status.instance: each.status for each in found.instances if each.alive}
        writer = alive.get(found.writer, compute_pb2.ComputeStatus())
        readers = {n for n, s in alive.items() if s.state == compute_pb2.READER and s.takes_clients}
        writes = writer.state == compute_pb2.WRITER and writer.volume.epoch == found.volume.epoch
        return found if writes and readers >= set(cluster.instances) - {found.writer} else None

    return until(status, "a writer, and all others its readers")


def await_replay(cluster: LocalCluster, *names: str) -> None:
    """Return once the named instances, or all readers, show what is committed by now."""
    ((lsn,),) = cluster.query(f"select {FLUSH_LSN}::text")
    question = f"select not pg_is_in_recovery() or {REPLAY_LSN} >= '{lsn}'"
    for name in names or cluster.reader_names():
        await_answer(cluster, question, [(True,)], cluster.dsn_of(name))


def await_feedback(cluster: LocalCluster, *, holds: bool) -> None:
    """Wait until the readers' snapshots hold back the writer's vacuum, or no longer do."""

    def is_held():
        address = cluster.admin_address(cluster.writer_name())  # users do not see Boreal's slot
        with psycopg.connect(**address, user=ADMIN, dbname="postgres") as session:
            query = "select bool_or(xmin is not null) from pg_replication_slots"
            return session.execute(query).fetchone()[0]

    until(lambda: is_held() is holds, f"the slot to have {'an' if holds else 'no'} xmin")


def await_answer(
    cluster: LocalCluster, question: str, expected: list[tuple[Any, ...]], dsn: str
) -> None:
    """Repeat the query until it returns `expected`. The instance may restart meanwhile."""
    what = f"{expected} to be the answer to {question!r}"
    until(lambda: cluster.query(question, dsn, across_restarts=True) == expected, what)


def await_new_life(cluster: LocalCluster, name: str, former: str) -> None:
    """Wait until the instance accepts clients in an incarnation other than `former`."""

    def restarted() -> bool:
        row = next(row for row in cluster.status()["compute"] if row["name"] == name)
        return row["incarnation"] not in (None, former) and row["takes_clients"]

    until(restarted, f"{name} to restart")
