"""Goal: an upgrade to another major version keeps every row, or leaves the old version serving."""

from __future__ import annotations

import pytest
from botocore.exceptions import ClientError

from boreal.rpc.generated.catalog_pb2 import Upgrade, UpgradeRequest
from tests.e2e import rds as calls
from tests.e2e.backups.helpers import await_restorable, cluster_of, time_text
from tests.e2e.versions.helpers import changed, kill, major_of, writing
from tests.support.seeds import sample
from tests.support.waiting import until

_SCHEMA = (
    "create table t (id serial primary key, note text)",
    "insert into t (note) select md5(n::text) from generate_series(1, 20000) n",
    "insert into t (note) select string_agg(md5(n::text), '') from generate_series(1, 2000) n",
    "delete from t where id % 10 = 0",
    "create unlogged table scratch as select 7 n",
    "create table docs as select to_tsvector('english', 'added') words",
    "select lo_from_bytea(4242, 'large')",
    "create view replicas as select count(*) from aurora_replica_status()",
    "create view volume as select * from aurora_show_volume_status()",
    "create extension pg_stat_statements",
    "create function noted() returns event_trigger language plpgsql as 'begin notify ddl; end'",
    "create event trigger noted on ddl_command_end execute function noted()",
    "select pg_replication_origin_create('feed'), pg_replication_origin_advance('feed', '1/23')",
)
_CONTENTS = """select (select md5(string_agg(t::text, '' order by id)) from t),
  (select last_value > 20000 from t_id_seq), lo_get(4242),
  (select evtowner::regrole::text from pg_event_trigger),
  pg_replication_origin_progress('feed', false)"""
_UPGRADE = ("upgrade", "--to=18", "--allow-major-version-upgrade")
_ENDED = {Upgrade.COMPLETED, Upgrade.FAILED}

pytestmark = pytest.mark.expects("restart", "failover")


@pytest.fixture
def sixteen(fleet, name):
    fleet.boreal("create", name, "--engine-version=16", "--setting=shared_buffers=32MB")
    return cluster_of(fleet, name)


def filled(cluster):
    for statement in _SCHEMA:
        cluster.query(statement)
    return cluster.query(_CONTENTS)


def test_aws_upgrades_a_cluster_whose_snapshot_and_backup_still_restore(fleet, rds, sixteen, name):
    shop, given = sixteen, {"DBClusterIdentifier": name}
    rds.modify_db_cluster(**given, BackupRetentionPeriod=1, ApplyImmediately=True)
    contents = filled(shop)
    shop.boreal("add-reader")
    await_restorable(fleet, name=name)
    before = await_restorable(fleet, name=name)
    calls.available(rds, name)
    upgrade = {**given, "EngineVersion": "18.3", "ApplyImmediately": True}
    with pytest.raises(ClientError, match="AllowMajorVersionUpgrade"):
        rds.modify_db_cluster(**upgrade)

    with writing(shop):
        rds.modify_db_cluster(**upgrade, AllowMajorVersionUpgrade=True)
        until(lambda: shop.entry().spec.upgrade.stage in _ENDED, "the upgrade")

    described = calls.available(rds, name)
    assert described["EngineVersion"].startswith("18.")
    assert described["DBClusterParameterGroup"] == "default.aurora-postgresql18"
    assert (major_of(shop), shop.query(_CONTENTS)) == (18, contents)
    assert major_of(shop, shop.reader_dsn) == 18
    assert "by UPDATE: public.docs.words" in shop.boreal("maintenance")
    assert "0  pages differ" in shop.boreal("verify")
    assert "upgrade" in shop.boreal("backtrack", f"--to={time_text(before)}", check=False)
    assert shop.query("select n, nextval('t_id_seq') from scratch, replicas") == [(7, 20002)]
    assert shop.query("select * from volume") == [(6, 6)]
    shop.query("alter extension pg_stat_statements update")
    shop.query("create extension amcheck")
    assert shop.query("select bt_index_check('t_pkey', true)::text") == [("",)]
    assert shop.query("select * from verify_heapam('t', check_toast => true)") == []

    (snapshot,) = rds.describe_db_cluster_snapshots(**given)["DBClusterSnapshots"]
    assert snapshot["EngineVersion"].startswith("16.")
    fleet.boreal("restore", "kept", f"--snapshot={snapshot['DBClusterSnapshotIdentifier']}")
    fleet.boreal("restore", "earlier", f"--from={name}", f"--to={time_text(before)}")
    for restored in (cluster_of(fleet, "kept"), cluster_of(fleet, "earlier")):
        assert (major_of(restored), restored.query(_CONTENTS)) == (16, contents)


def test_a_refusal_and_a_writer_killed_in_the_conversion_keep_every_row(fleet, shop, name):
    def stage():
        return shop.entry().spec.upgrade.stage

    contents = filled(shop)
    assert "--allow-major-version-upgrade" in shop.boreal("upgrade", "--to=18", check=False)
    shop.query("select pg_create_logical_replication_slot('feed', 'pgoutput')")
    assert "logical replication slots: feed" in shop.boreal(*_UPGRADE, check=False)
    shop.query("select pg_drop_replication_slot('feed')")

    request = UpgradeRequest(name=name, to="18", allow_major=True)
    with writing(shop):
        shop.catalog(lambda catalog: catalog.upgrade(request))
        assert changed(stage, Upgrade.CHECKING) == Upgrade.CONVERTING
        kill(fleet, shop, "writer")
        until(lambda: stage() in _ENDED, "the upgrade to end")
    assert major_of(shop) == (18 if stage() == Upgrade.COMPLETED else 17)
    assert shop.query(_CONTENTS) == contents


@pytest.mark.long
def test_a_failure_leaves_the_old_version_serving_and_says_why(sixteen, name):
    shop = sixteen
    contents = filled(shop)

    # The trial restore's dump has its snapshot before this commits, so only pg_upgrade fails.
    with shop.connect() as late:
        late.execute("begin; create view stale as select buffers_backend from pg_stat_bgwriter")
        late.execute("lock table t")
        request = UpgradeRequest(name=name, to="18", allow_major=True)
        shop.catalog(lambda catalog: catalog.upgrade(request))
        until(lambda: shop.query("select 1 from pg_locks where not granted"), "the dump")
        late.execute("commit")
    until(lambda: shop.entry().spec.upgrade.stage == Upgrade.FAILED, "the failure")
    assert "buffers_backend" in shop.boreal("maintenance")
    assert (major_of(shop), shop.query(_CONTENTS)) == (16, contents)
    assert shop.query("select n from scratch") == [(7,)]

    assert "drop the view public.stale" in shop.boreal(*_UPGRADE, check=False)
    shop.query("drop view stale")
    shop.boreal("add-reader")
    with writing(shop):
        shop.boreal("upgrade", "--to=17", "--allow-major-version-upgrade")
    assert (major_of(shop, shop.reader_dsn), shop.query(_CONTENTS)) == (17, contents)
    assert "0  pages differ" in shop.boreal("verify")
    shop.boreal("failover")
    assert "public.docs.words" in shop.boreal(*_UPGRADE)
    assert (major_of(shop), shop.query(_CONTENTS)) == (18, contents)


@pytest.mark.long
@pytest.mark.parametrize("victim", sample("major upgrade", ["control", "writer"]))
def test_a_kill_at_each_step_ends_on_one_version_with_every_row(fleet, shop, name, victim):
    """The control plane's loss delays an upgrade. The writer's fails it, and it is tried again."""
    contents, killed_at = filled(shop), set()

    def progress():
        upgrade = shop.entry().spec.upgrade
        return upgrade.stage, upgrade.step.partition(" ")[0]

    request = UpgradeRequest(name=name, to="18", allow_major=True)
    with writing(shop):
        while major_of(shop) == 17:
            shop.catalog(lambda catalog: catalog.upgrade(request))
            step = progress()
            while step[0] not in _ENDED:
                if step not in killed_at:
                    killed_at.add(step)
                    kill(fleet, shop, victim)
                step = changed(progress, step)
            assert major_of(shop) == (18 if step[0] == Upgrade.COMPLETED else 17)
            assert shop.query(_CONTENTS) == contents
    assert {stage for stage, _ in killed_at} >= {Upgrade.CHECKING, Upgrade.CONVERTING}
    print(sorted(killed_at), [each["message"] for each in shop.events() if "upgr" in each["kind"]])
