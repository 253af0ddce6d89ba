"""Goal: a switchover loses nothing and keeps the endpoints; what would be lost blocks it."""

from __future__ import annotations

import json
import re

import psycopg
import pymysql
import pytest
from botocore.exceptions import ClientError

from boreal.client.blue_green import PROVISIONING, SWITCHING_OVER
from boreal.local.cluster import directory_of
from boreal.rpc.generated.catalog_pb2 import BlueGreen, BlueGreenChange
from boreal.system.socket_paths import ShortPaths
from compute_node.config import ADMIN
from tests.e2e import rds as calls
from tests.e2e.backups.helpers import await_restorable, cluster_of, time_text
from tests.e2e.mysql.cluster import MysqlCluster, rows
from tests.e2e.versions.helpers import changed, deployment, kill, major_of, writing
from tests.released.json_fields import check_fields
from tests.support.seeds import sample
from tests.support.waiting import until

_LEFTOVERS = """select (select count(*) from pg_replication_slots where slot_type = 'logical')
  + (select count(*) from pg_publication) + (select count(*) from pg_subscription)
  + (select count(*) from pg_roles where rolname = 'boreal_blue_green')"""

_STEMMED = """create table docs (body text primary key,
  words tsvector generated always as (to_tsvector('english', body)) stored)"""
_REFERENCED = """create table shops (id int primary key); insert into shops values (1);
  create table visits (shop int primary key references shops) partition by list (shop);
  create table all_visits partition of visits default"""
_REPLICATION = {
    "postgres": "--setting=rds.logical_replication=1",
    "mysql": "--setting=binlog_format=ROW",
}

pytestmark = pytest.mark.expects("restart", "failover")


def await_cleanup(*clusters):
    for each in clusters:
        until(lambda x=each: x.query(_LEFTOVERS, across_restarts=True) == [(0,)], "the cleanup")


def test_aws_switches_over_to_a_newer_version_with_other_parameters(fleet, rds, shop, name):
    def reached(status):
        (found,) = rds.describe_blue_green_deployments(**given)["BlueGreenDeployments"]
        assert found["Status"] not in {"INVALID_CONFIGURATION", "SWITCHOVER_FAILED"}, found
        return found if found["Status"] == status else None

    group = {"DBClusterParameterGroupName": f"{name}-18"}
    family = "aurora-postgresql18"
    rds.create_db_cluster_parameter_group(**group, DBParameterGroupFamily=family, Description="-")
    parameter = {"ParameterName": "work_mem", "ParameterValue": "7168", "ApplyMethod": "immediate"}
    rds.modify_db_cluster_parameter_group(**group, Parameters=[parameter])
    shop.query("create table orders (id serial primary key); create table keyless (n varchar[])")
    shop.query("create table notes (n json[]); alter table notes replica identity full")
    shop.query("create unlogged table staging (id serial)")
    shop.query(_STEMMED)
    shop.query(_REFERENCED)
    before = calls.available(rds, name)
    request = {
        "BlueGreenDeploymentName": "to-18",
        "Source": before["DBClusterArn"],
        "TargetEngineVersion": "18.3",
        "TargetDBClusterParameterGroupName": f"{name}-18",
    }
    with pytest.raises(ClientError, match=r"primary key.*: (?=.*public.keyless)(?=.*public.notes)"):
        rds.create_blue_green_deployment(**request)
    shop.query("alter table keyless replica identity full; drop table notes")

    with writing(shop) as ledger:
        made = rds.create_blue_green_deployment(**request)["BlueGreenDeployment"]
        given = {"BlueGreenDeploymentIdentifier": made["BlueGreenDeploymentIdentifier"]}
        available = until(lambda: reached("AVAILABLE"), "green")
        assert "public.docs.words" in available["StatusDetails"]
        green = available["Target"].rpartition(":")[2]
        assert calls.available(rds, green)["EngineVersion"].startswith("18.")
        shop.query("insert into orders select from generate_series(1, 3)")
        shop.query("insert into staging default values; truncate staging")
        shop.query("truncate shops cascade; insert into docs values ('added')")
        refusal = shop.boreal("blue-green switchover", check=False)
        assert "18 stems some words differently from 17, and generates words of" in refusal
        assert "settings" not in refusal
        write_on_green(cluster_of(fleet, deployment(shop)["green"]), "alter table docs drop words")
        rds.switchover_blue_green_deployment(**given)
        completed = until(lambda: reached("SWITCHOVER_COMPLETED"), "the switchover")
    print(f"writes stalled for {ledger.longest_stall_s():.2f} s")

    assert (major_of(shop), shop.query("show work_mem")) == (18, [("7MB",)])
    assert shop.query("insert into orders default values returning id") == [(4,)]
    assert shop.query("insert into staging default values returning id") == [(2,)]
    after, former = calls.available(rds, name), calls.available(rds, f"{name}-old1")
    assert [after[x] for x in ("Endpoint", "Port")] == [before[x] for x in ("Endpoint", "Port")]
    assert (after["EngineVersion"], after["DBClusterParameterGroup"]) == ("18.3", f"{name}-18")
    assert former["EngineVersion"] == before["EngineVersion"]
    assert completed["Source"] == former["DBClusterArn"]
    old = cluster_of(fleet, deployment(shop)["green"])
    assert (major_of(old), old.query("select count(*) from orders")) == (17, [(3,)])
    with pytest.raises(psycopg.errors.ReadOnlySqlTransaction), old.connect() as session:
        session.execute("delete from orders")
    await_cleanup(shop, old)
    rds.delete_blue_green_deployment(**given)
    assert rds.describe_blue_green_deployments()["BlueGreenDeployments"] == []


def test_a_change_of_the_schema_blocks_the_switchover_and_blue_writes_on(shop):
    """tests/integration/compute_node has the other changes that replication misses."""
    shop.query("create table orders (id int primary key); insert into orders values (1)")
    check_fields("blue-green create", json.loads(shop.boreal("blue-green create", "--json")))
    assert "blue/green" in shop.boreal("upgrade", "--to=18", check=False)
    shop.query("alter table orders drop constraint orders_pkey")
    shop.query("update orders set id = 2")

    assert "the schema in database postgres" in shop.boreal("blue-green switchover", check=False)

    assert deployment(shop)["status"] == "INVALID_CONFIGURATION"
    assert shop.query("update orders set id = 3 where id = 2 returning id") == [(3,)]
    shop.boreal("blue-green delete", "--with-green")
    await_cleanup(shop)


def write_on_green(green, statement):
    if not isinstance(green, MysqlCluster):
        with green.connect() as session:
            session.execute(f"begin read write; {statement}; commit")
        return
    with ShortPaths() as short:
        socket = short.of(green.directory / green.writer_name() / "run" / "mysql")
        admin = pymysql.connect(unix_socket=str(socket), user=ADMIN, database="boreal")
    with admin:
        for each in ("set global super_read_only = 0", statement, "commit"):
            rows(admin, each)
        rows(admin, "set global super_read_only = 1")


@pytest.mark.long
@pytest.mark.parametrize("engine", ["postgres", "mysql"])
def test_one_changed_row_in_200_mb_among_200_tables_stops_the_switchover(fleet, name, engine):
    """tests/integration/compute_node has the small cases."""

    def cluster(name):
        directory = directory_of(fleet.directory, name)
        return MysqlCluster(directory) if engine == "mysql" else cluster_of(fleet, name)

    fleet.boreal("create", name, f"--engine={engine}", _REPLICATION[engine])
    shop, numbers = cluster(name), ", ".join(f"({n})" for n in range(500))
    with shop.connect() as connection, connection.cursor() as cursor:
        for n in range(200):
            cursor.execute(f"create table t{n} (id int primary key)")
            cursor.execute(f"insert into t{n} values {numbers}")
        cursor.execute("create table t99_big (id int primary key, pad text)")
        for n in range(0, 500, 50):
            cursor.execute(
                "insert into t99_big select 500 * a.id + b.id, repeat('x', 800) from t0 a, t0 b"
                f" where a.id between {n} and {n + 49} order by 1"
            )
    with writing(shop) as ledger:
        shop.boreal("blue-green create", "--green=green")
        write_on_green(cluster("green"), "update t99_big set pad = upper(pad) where id = 123456")
        refusal = shop.boreal("blue-green switchover", check=False)
        assert re.search(r"differ from blue's in \S+\.t99_big\. ", refusal), refusal
        assert deployment(shop)["status"] == "SWITCHOVER_FAILED"

        write_on_green(cluster("green"), "update t99_big set pad = lower(pad) where id = 123456")
        print(shop.boreal("blue-green switchover"))
    print(f"writes stalled for {ledger.longest_stall_s():.2f} s")
    assert shop.query("select count(*) from t99_big where ascii(pad) = 120") == [(250_000,)]


@pytest.mark.long
def test_mysql_carries_ddl_and_keyless_rows_over_a_failover_of_blue(fleet, name):
    fleet.boreal("create", name, "--engine=mysql", _REPLICATION["mysql"])
    shop, green = (MysqlCluster(directory_of(fleet.directory, x)) for x in (name, "green"))
    shop.boreal("add-reader")
    shop.run("create table orders (id int auto_increment primary key)")
    with writing(shop) as ledger:
        shop.boreal("blue-green create", "--green=green", "--setting=max_connections=77")
        with pytest.raises(pymysql.OperationalError, match="read-only"):
            green.run("insert into orders values ()")
        shop.run("create table keyless (n int)", "insert into keyless values (1), (1)")
        shop.boreal("failover")
        shop.run("insert into orders values (), (), ()")
        ledger.progress()
        since_s = ledger.commits[-1].ended_s
        shop.boreal("blue-green switchover")
    print(f"writes stalled for {ledger.longest_stall_s(since_s):.2f} s")

    assert shop.run("select @@max_connections, count(*) from keyless") == [(77, 2)]
    assert shop.run("insert into orders values ()", "select last_insert_id()") == [(4,)]
    shop.await_replay()
    assert shop.query("select count(*) from orders", shop.reader_dsn) == [(4,)]
    assert green.query("select count(*) from orders", across_restarts=True) == [(3,)]
    with pytest.raises(pymysql.OperationalError, match="read-only"):
        green.run("insert into orders values ()")


def test_a_switchover_that_loses_the_control_plane_keeps_rows_encryption_and_backup(
    fleet, archive, name
):
    def stage():
        return shop.entry().spec.blue_green.stage

    fleet.boreal("create", name, "--encrypt", "--retention=1", _REPLICATION["postgres"])
    shop = cluster_of(fleet, name)
    shop.query("create table t (n int primary key); insert into t values (1)")
    with writing(shop):
        shop.boreal("blue-green create", "--setting=work_mem=7MB")
        switchover = BlueGreenChange(name=name, switchover={})
        shop.catalog(lambda catalog: catalog.change_blue_green(switchover))
        changed(stage, BlueGreen.PREPARING)
        kill(fleet, shop, "control")
        until(lambda: stage() not in SWITCHING_OVER, "the switchover to end")
        if stage() != BlueGreen.COMPLETED:
            shop.boreal("blue-green switchover")
    check_fields("blue-green list", [deployment(shop)])
    assert (shop.entry().spec.encrypted, shop.query("show work_mem")) == (True, [("7MB",)])
    shop.query("insert into t values (2)")
    await_restorable(fleet, name=name)
    after = time_text(await_restorable(fleet, name=name))
    fleet.boreal("restore", "later", f"--from={name}", f"--to={after}", f"--archive={archive}")
    assert cluster_of(fleet, "later").query("select n from t order by n") == [(1,), (2,)]


@pytest.mark.long
@pytest.mark.parametrize("victim", sample("blue/green", ["control", "blue", "green"]))
def test_a_kill_at_each_step_ends_on_one_version_with_every_row(fleet, shop, name, victim):
    killed_at = set()

    def progress():
        found = shop.entry().spec.blue_green
        return found.stage, found.step

    def carry_out(stages, **change):
        shop.catalog(
            lambda catalog: catalog.change_blue_green(BlueGreenChange(name=name, **change))
        )
        step = progress()
        while step[0] in stages:
            exists = victim != "green" or step[0] not in {BlueGreen.PUBLISHING, BlueGreen.CLONING}
            if exists and step not in killed_at:
                killed_at.add(step)
                kill(fleet, cluster_of(fleet, "green") if victim == "green" else shop, victim)
            step = changed(progress, step)
        return step[0]

    to = "" if victim == "green" else "18"  # the loss of green's writer would fail its upgrade
    create = BlueGreenChange.Create(green={"name": "green"}, to=to, settings={"work_mem": "7MB"})
    with writing(shop) as ledger:
        assert carry_out(PROVISIONING, create=create) == BlueGreen.AVAILABLE
        while carry_out(SWITCHING_OVER, switchover={}) != BlueGreen.COMPLETED:
            assert deployment(shop)["status"] == "SWITCHOVER_FAILED"
            ledger.progress()
            assert shop.query("show work_mem", across_restarts=True) == [("4MB",)]
            assert major_of(shop) == 17
    assert (major_of(shop), shop.query("show work_mem")) == (int(to or 17), [("7MB",)])
    await_cleanup(shop, cluster_of(fleet, "green"))
    print(sorted(killed_at))


@pytest.mark.long
def test_an_encrypted_serverless_cluster_keeps_its_backup_across_a_switchover(fleet, archive, name):
    fleet.boreal("create", name, "--encrypt", "--retention=1", "--capacity=0.5:2")
    shop, times = cluster_of(fleet, name), {}
    shop.query("create table t (major int primary key); insert into t values (17)")
    await_restorable(fleet, name=name)
    times[17] = await_restorable(fleet, name=name)
    shop.boreal("blue-green create", "--to=18", "--capacity=1:4", "--yes")
    switched = shop.boreal("blue-green switchover", "--json")
    check_fields("blue-green switchover", json.loads(switched))
    shop.query("update t set major = 18")
    await_restorable(fleet, name=name)
    times[18] = await_restorable(fleet, name=name)

    spec = shop.entry().spec
    assert (spec.encrypted, spec.capacity.max_acu) == (True, 4)
    archive = f"--archive={archive}"
    for major, time_us in times.items():
        fleet.boreal(
            "restore", f"as-{major}", f"--from={name}", f"--to={time_text(time_us)}", archive
        )
        restored = cluster_of(fleet, f"as-{major}")
        assert (major_of(restored), restored.query("select major from t")) == (major, [(major,)])
