"""Goal: what was under way when the service ended comes to its end, and nothing is lost by it.

Method: the records as such an end leaves them, and storage that only remembers what it was told.
"""

from __future__ import annotations

import asyncio
import sqlite3
import uuid
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from aws_api.fleet import Seen
from aws_api.local import Local
from aws_api.rds import migration
from aws_api.rds.clusters import DEFAULTS
from aws_api.rds.context import RdsContext
from aws_api.rds.service import Rds
from aws_api.records import Cluster, Records, Secret, Snapshot
from boreal.errors import BadUsage
from boreal.rpc.generated.control_pb2 import ClusterSummary
from tests.aws_api.desks import desk


class Storage(Local):
    """Has the clusters and snapshots in `there`; a name that begins with snapshot- is one."""

    def __init__(self, directory: Path, *there: str) -> None:
        super().__init__(directory)
        self.there = {name: summary(name) for name in there}
        self.told: list[tuple[str, ...]] = []

    def listing(self) -> dict[str, ClusterSummary]:
        return dict(self.there)

    def look(self, home: str) -> Seen:
        return Seen(port=5432, has_data=True)

    def snapshot(self, home: str, source: str) -> None:
        if home in self.there:
            raise BadUsage(f"there is a cluster {home} already")
        self.there[home] = summary(home, source=source)
        self.told.append(("snapshot", home, source))

    def drop(self, home: str) -> None:
        self.there.pop(home, None)
        self.told.append(("drop", home))

    drop_snapshot = drop

    def claim(self, home: str) -> None:
        self.told.append(("claim", home))


def summary(name: str, **about: Any) -> ClusterSummary:
    usual = {"volume_id": uuid.uuid4().hex, "snapshot": name.startswith("snapshot-")}
    return ClusterSummary(name=name, **{**usual, **about})


APP = Cluster(
    name="app",
    home="app",
    resource_id="cluster-1",
    created_at=1.0,
    status="deleting",
    master_username="anna",
    flags=DEFAULTS,
)
LAST = Snapshot(
    name="last",
    home="snapshot-last",
    cluster="app",
    cluster_resource_id="cluster-1",
    cluster_created_at=1.0,
    created_at=2.0,
    status="creating",
    automated=False,
    master_username="anna",
    flags=DEFAULTS,
)


def resume(made: RdsContext) -> None:
    async def run() -> None:
        Rds(made).resume()
        await made.finish()

    asyncio.run(run())


def test_a_final_snapshot_is_taken_before_its_cluster_goes(tmp_path: Path) -> None:
    of_others = {"cluster": "other", "cluster_resource_id": "cluster-2"}
    taken = replace(LAST, name="taken", home="snapshot-taken", **of_others)  # type: ignore[arg-type]
    missed = replace(taken, name="missed", home="snapshot-missed")
    storage = Storage(tmp_path, "app", "snapshot-taken")
    made = replace(desk(tmp_path, lambda: 3.0), fleet=storage)
    for record in (APP, LAST, taken, missed):
        made.records.put(record)
    resume(made)
    assert storage.told == [("snapshot", "snapshot-last", "app"), ("drop", "app")]
    assert made.records.get(Cluster, "app") is None
    assert {each.name: each.status for each in made.records.every(Snapshot)} == {
        "last": "available",
        "missed": "failed",  # a snapshot of now would not be one of then
        "taken": "available",
    }
    made.records.close()


@pytest.mark.parametrize(
    ("found", "is_final"),
    [
        ({"source": "app", "made_unix_ms": 101_000}, True),
        ({"source": "app", "made_unix_ms": 50_000}, False),
        ({"source": "main", "made_unix_ms": 101_000}, False),
        ({"source": "app", "made_unix_ms": 101_000, "snapshot": False}, False),
    ],
)
def test_only_its_own_final_snapshot_lets_a_cluster_go(tmp_path, found, is_final) -> None:
    storage = Storage(tmp_path, "app")
    storage.there["snapshot-last"] = summary("snapshot-last", **found)
    made = replace(desk(tmp_path, lambda: 200.0), fleet=storage)
    made.records.put(APP)
    made.records.put(replace(LAST, created_at=100.0))
    resume(made)
    assert storage.told == ([("drop", "app")] if is_final else [])
    last = made.snapshot("last")
    assert last.status == ("available" if is_final else "failed")
    made.note(last, "deleting")
    resume(made)
    assert made.records.every(Snapshot) == []
    assert ("snapshot-last" in storage.there) is not is_final
    made.records.close()


def test_records_of_format_1_are_migrated(tmp_path: Path) -> None:
    app = replace(APP, status="available", database="orders")
    old = Records(tmp_path / "records.sqlite")
    old.put(app)
    old.put(LAST)
    old.put(Secret(name="master", arn="", created_at=1.0, changed_at=1.0, cluster="app"))
    for name, source in (("restored", "snapshot-last"), ("adopted", "")):
        about = {"name": name, "home": name, "resource_id": name, "source": source}
        old.put(replace(APP, **about, created_at=9.0))
    old.close()
    with sqlite3.connect(tmp_path / "records.sqlite") as file:
        file.execute("pragma user_version = 1")
    file.close()
    storage = Storage(tmp_path, "app", "restored", "snapshot-last")
    storage.there["adopted"] = summary("adopted", made_unix_ms=8_000)
    made = replace(desk(tmp_path, lambda: 10.0), fleet=storage)
    assert made.records.outdated
    asyncio.run(migration.upgrade(made))
    assert storage.told == [("claim", "app"), ("claim", "restored")]
    assert made.records.get(Secret, "master").scheduled_at == 10.0
    assert made.cluster("restored").database == made.snapshot("last").database == "orders"
    assert made.snapshot("last").volume == storage.there["snapshot-last"].volume_id
    made.records.close()
    again = Records(tmp_path / "records.sqlite")
    assert not again.outdated
    again.close()
