"""Goal: records of earlier formats move into the catalog, wherever the migration is interrupted.

Method: documents as those releases wrote them, and an in-memory catalog that fails after each
number of writes. tests/released/test_released_fleet.py migrates a real release.
"""

from __future__ import annotations

import asyncio
import json
import sqlite3
from contextlib import closing

import pytest

from aws_api.rds.migration import Migration
from aws_api.rds.options import DEFAULTS, RETENTION, SCALING
from aws_api.records import FORMAT, Backtrack, Secret
from boreal.errors import NotNow, UnknownOutcome
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState

TAGS = {"team": "blue"}
TAG_LIST = [{"Key": "team", "Value": "blue"}]
COMMON = {"created_at": 100.0, "status": "available", "tags": TAGS}
FLAGS = DEFAULTS | {"EngineVersion": "16.14", "DeletionProtection": False, RETENTION: 3}


def cluster(name, **more):
    own = {"name": name, "home": name, "resource_id": f"cluster-{name}", "flags": FLAGS}
    return "Cluster", {**COMMON, **own, "master_username": "anna", **more}


def instance(name, member, **more):
    flags = {"DBInstanceClass": "db.r6g.large", "PromotionTier": 1}
    own = {"name": name, "member": member, "resource_id": f"db-{name}", "flags": flags}
    return "Instance", {**COMMON, **own, "cluster": "app", **more}


def snapshot(name, of, **more):
    own = {"name": name, "home": f"snapshot-{name}", "automated": False, "flags": FLAGS}
    source = {"cluster": of, "cluster_resource_id": f"cluster-{of}", "cluster_created_at": 1.0}
    return "Snapshot", {**COMMON, **own, **source, "master_username": "anna", **more}


def secret(of):
    times = {"created_at": 1.0, "changed_at": 1.0}
    return "Secret", {"name": f"of-{of}", "arn": f"arn:{of}", "cluster": of, **times}


def write(rds, version, *records):
    rds.records.close()
    with closing(sqlite3.connect(rds.directory / "records.sqlite")) as file, file:
        rows = [(kind, body["name"], json.dumps(body)) for kind, body in records]
        file.executemany("insert into records values (?, ?, ?)", rows)
        file.execute(f"pragma user_version = {version}")
    rds.start()


def migrate(rds):
    asyncio.run(Migration(rds.context, rds.directory).run())
    rds.records.close()
    rds.start()
    assert rds.records.format == FORMAT
    rds.reconcile()


def interrupt(rds, monkeypatch, writes):
    """Run the migration until that many writes to the catalog have taken effect."""

    def counted(call):
        async def wrapper(*args, **kwargs):
            nonlocal writes
            result = await call(*args, **kwargs)
            if not (writes := writes - 1):
                raise UnknownOutcome("killed")
            return result

        return wrapper

    with monkeypatch.context() as patch, pytest.raises(UnknownOutcome):  # noqa: PT012
        for name in ("create", "update", "delete"):
            patch.setattr(rds.catalog, name, counted(getattr(rds.catalog, name)))
        asyncio.run(Migration(rds.context, rds.directory).run())


@pytest.mark.parametrize("writes", range(1, 8))
def test_format_2_with_calls_under_way(rds, monkeypatch, writes):
    members = [{"name": "db-1"}, {"name": "db-2"}]
    for name in ("app", "replaced"):
        rds.catalog.add(ClusterSpec(name=name, instances=members))
        rds.catalog.entries[name].state.phase = ClusterState.STARTING
    rds.catalog.add(ClusterSpec(name="ending"))
    kept = rds.catalog.add(ClusterSpec(name="snapshot-kept", snapshot=True))
    rds.catalog.add(ClusterSpec(name="snapshot-replaced", snapshot=True))
    marker = rds.directory / "clusters" / "app" / "aws" / "created-by-api"
    marker.parent.mkdir(parents=True)
    marker.touch()
    endpoint = {"name": "e", "cluster": "app", "resource_id": "e-1", "address": "127.0.2.1"}
    chosen = {"kind": "READER", "static": ["one"], "excluded": [], "tags": TAGS}
    times = dict.fromkeys(("to", "left_at", "asked_at"), 1.0)
    write(
        rds,
        2,
        cluster("app", secret="arn:app", flags={**FLAGS, "DeletionProtection": True}),
        cluster("replaced", secret="arn:replaced"),
        cluster("ending", status="deleting", keep_backups=True),
        cluster("new", status="creating"),
        instance("one", "db-1"),
        instance("two", "db-2", status="modifying"),
        instance("three", "", status="creating"),
        ("Endpoint", endpoint | chosen),
        ("Backtrack", {"name": "b", "cluster": "app", "status": "completed", **times}),
        snapshot("kept", "app", volume=kept.state.volume_id),
        snapshot("replaced", "app", volume="another"),
        snapshot("last", "ending", status="creating"),
        snapshot("backup", "ending", status="creating", automated=True),
        secret("app"),
        secret("replaced"),
    )
    interrupt(rds, monkeypatch, writes)
    migrate(rds)

    app = rds.cluster("app")
    assert (app["DbClusterResourceId"], app["MasterUsername"]) == ("cluster-app", "anna")
    assert (app["TagList"], app["MasterUserSecret"]["SecretArn"]) == (TAG_LIST, "arn:app")
    spec = rds.catalog.entries["app"].spec
    assert (spec.deletion_protection, spec.backup_retention_days) == (True, 3)
    assert [each.restarts for each in spec.instances] == [0, 1, 0]
    instances = rds.instances()
    assert instances.keys() == {"one", "two", "three", "replaced-db-1", "replaced-db-2"}
    assert (instances["one"]["DbiResourceId"], instances["one"]["TagList"]) == ("db-one", TAG_LIST)
    found = rds("DescribeDBClusterEndpoints", DBClusterEndpointIdentifier="e")
    assert [each["StaticMembers"] for each in found["DBClusterEndpoints"]] == [["one"]]
    assert rds("DescribeDBClusterBacktracks", DBClusterIdentifier="app")["DBClusterBacktracks"]
    assert rds.snapshots().keys() == {"backup", "kept", "last", "snapshot-replaced"}
    assert rds.cluster("new")["DbClusterResourceId"] == "cluster-new"
    assert "ending" not in rds.catalog.entries
    assert not rds.catalog.entries["replaced"].spec.attributes
    assert [each.name for each in rds.records.every(Secret)] == ["of-app", "of-replaced"]


def test_a_cluster_stays_until_its_interrupted_final_snapshot_is_taken(rds):
    rds.catalog.add(ClusterSpec(name="app"))
    rds.catalog.add(ClusterSpec(name="snapshot-last", snapshot=True))
    write(rds, 2, cluster("app", status="deleting"), snapshot("last", "app", status="creating"))
    unfinished = rds.catalog.entries["snapshot-last"]
    unfinished.state.volume_id = ""
    for branch_failed in (False, True):
        unfinished.spec.deleting = branch_failed
        with pytest.raises(NotNow):
            migrate(rds)
        assert "app" in rds.catalog.entries
    del rds.catalog.entries["snapshot-last"]
    migrate(rds)
    assert rds.catalog.entries.keys() == {"main", "snapshot-last"}
    assert rds.snapshots()["last"]["Status"] == "available"


def test_format_1_gets_its_database_names_and_schedules(rds):
    rds.catalog.add(ClusterSpec(name="app"))
    rds.catalog.add(ClusterSpec(name="restored"))
    rds.catalog.add(ClusterSpec(name="snapshot-kept", snapshot=True))
    rds.catalog.add(ClusterSpec(name="adopted", created_unix_ms=8_000))
    write(
        rds,
        1,
        cluster("app", database="orders", secret="arn:app", created_at=1.0),
        snapshot("kept", "app", created_at=2.0),
        cluster("restored", source="snapshot-kept"),
        cluster("adopted"),
        secret("app"),
    )
    migrate(rds)
    assert rds.cluster("restored")["DatabaseName"] == "orders"
    assert rds.cluster("adopted")["MasterUsername"] == "boreal"
    assert rds.records.get(Secret, "of-app").scheduled_at == rds.now


@pytest.mark.parametrize("writes", [1, 2, 5])
def test_format_3_keeps_the_retention_periods_that_rds_reported(rds, monkeypatch, writes):
    def add(name, fields, **spec):
        attributes = {"aws": json.dumps({"name": name, "resource_id": name, **fields})}
        rds.catalog.add(ClusterSpec(name=name, attributes=attributes, **spec))

    fourteen = {"options": {RETENTION: 14}}
    add("app", fourteen)
    add("default", {})
    add("set-since", fourteen, backup_retention_days=5)
    add("manual", fourteen, snapshot=True)
    add("daily", {**fourteen, "automated": True}, snapshot=True)
    rds.catalog.add(ClusterSpec(name="clone"))
    private = {"name": "app", "secret": "arn:app", "set_up_at": rds.now + 5}
    backtrack = {"name": "b", "cluster": "app", "status": "completed"}
    backtrack |= dict.fromkeys(("to", "left_at", "asked_at"), 1.0)
    write(rds, 3, ("Private", private), ("Backtrack", backtrack), secret("app"))
    interrupt(rds, monkeypatch, writes)
    migrate(rds)

    days = {name: each.spec.backup_retention_days for name, each in rds.catalog.entries.items()}
    clusters = {"main": 1, "app": 14, "default": 1, "set-since": 5, "clone": 0}
    assert days == clusters | {"manual": 14, "daily": 0}
    assert RETENTION not in rds.catalog.entries["app"].spec.attributes["aws"]
    rds.now += 10
    app = rds.cluster("app")
    assert app["EarliestRestorableTime"].timestamp() == private["set_up_at"]
    assert app["MasterUserSecret"]["SecretArn"] == "arn:app"
    assert rds.records.count(Backtrack) == 1


@pytest.mark.parametrize("writes", [1, 2])
def test_format_4_makes_serverless_instances_and_keeps_what_rds_reported(rds, monkeypatch, writes):
    def aws(**fields):
        return {"attributes": {"aws": json.dumps(fields)}}

    def member(name, cpus, **options):
        size = {"cpus": cpus, "memory_mib": cpus * 8192}
        return {"name": name, "size": size, **aws(options=options)}

    kept = {
        SCALING: {"MinCapacity": 0, "MaxCapacity": 8, "SecondsUntilAutoPause": 600},
        "PreferredMaintenanceWindow": "mon:03:00-mon:04:00",
        "AutoMinorVersionUpgrade": False,
    }
    members = [
        member("db-1", 2, DBInstanceClass="db.serverless"),
        member("db-2", 2, DBInstanceClass="db.r6g.large"),
        member("db-3", 1),
    ]
    app = ClusterSpec(
        name="app", pause_after_s=600, instances=members, **aws(name="app", options=kept)
    )
    rds.catalog.add(app)
    rds.catalog.add(ClusterSpec(name="usual", **aws(name="usual")))
    untouched = rds.catalog.add(ClusterSpec(name="clone", pause_after_s=60, instances=members[2:]))
    write(rds, 4, ("Private", {"name": "main", "secret": "arn:main"}), secret("main"))
    interrupt(rds, monkeypatch, writes)
    migrate(rds)

    specs = {name: each.spec for name, each in rds.catalog.entries.items()}
    assert [each.serverless for each in specs["app"].instances] == [True, False, False]
    assert (specs["app"].capacity.max_acu, specs["app"].pause_after_s) == (8, 600)
    assert specs["app"].maintenance_window == "mon:03:00-mon:04:00"
    assert {name: rds.cluster("app")[name] for name in kept} == kept
    assert [name for name, each in specs.items() if each.auto_minor_upgrade] == ["usual"]
    assert not any(each.backup_retention_days for each in specs.values())
    assert specs["clone"] == untouched.spec
    assert rds.cluster("main")["MasterUserSecret"]["SecretArn"] == "arn:main"
