"""Goal: replication repairs itself, follows its filter, and leaves nothing at the source.

Method: one clone of PostgreSQL for all tests, and an integration for each. They backtrack it, take
its slot away, change the filter, and stop the warehouse or the source.
"""

from __future__ import annotations

import json
from contextlib import contextmanager

import pytest

from tests.e2e.zero_etl.replicated import replicated
from tests.support.prometheus import DEPLOY, WAREHOUSE_METRIC, needed, prometheus
from tests.support.waiting import until

IDS = "select id from orders order by id"
SLOTS = "select database from pg_replication_slots where slot_type = 'logical' order by 1"


@pytest.fixture
def source(postgres):
    postgres.query(
        "create table orders (id int primary key); insert into orders values (1);"
        "create table notes (id int primary key); insert into notes values (1)"
    )
    yield postgres
    until(lambda: postgres.query(SLOTS) == [], "the slots to be dropped")


def streams(copy):
    """By source database: the status, the error, and the name in the warehouse."""
    question = (
        "select source_database, status, error, target_database from svv_integration"
        f" where integration_id = '{copy.id}'"
    )
    return {row[0]: row[1:] for row in until(lambda: copy.attempt(question, "dev"))}


def copied_at(copy, table):
    return copy.sql(
        "select last_updated_timestamp from svv_integration_table_state"
        f" where integration_id = '{copy.id}' and table_name = '{table}'",
        "dev",
    )


@contextmanager
def frozen(fleet, name):
    fleet.boreal("pause", name)
    try:
        yield
    finally:
        fleet.boreal("resume", name)


@pytest.mark.expects("restart")
def test_a_backtrack_and_a_lost_slot_lead_to_a_new_copy(fleet, account, source):
    with replicated(account, source, "flow-resync") as copy:
        copy.catch_up()
        ((mark,),) = source.query("select clock_timestamp()")
        source.query("insert into orders values (2); create table later (id int primary key)")
        copy.catch_up()
        assert copy.sql(IDS) == [(1,), (2,)]

        fleet.boreal("backtrack", "--cluster=flow", f"--to={mark.isoformat()}")
        source.query("insert into orders values (3)")
        copy.catch_up()
        assert copy.sql(IDS) == [(1,), (3,)]
        assert copy.tables().keys() == {"orders", "notes"}

        with frozen(fleet, "warehouse"):
            slot = "from pg_replication_slots where slot_type = 'logical'"
            source.query(f"select pg_terminate_backend(active_pid, 60000) {slot}")
            source.query(f"select pg_drop_replication_slot(slot_name) {slot}")
            source.query("update orders set id = 4 where id = 1")
        copy.catch_up()
        assert copy.sql(IDS) == [(3,), (4,)]


def test_a_filter_adds_and_removes_tables_and_databases(account, source):
    def modify(text):
        account.client("rds").modify_integration(IntegrationIdentifier=copy.arn, DataFilter=text)

    with replicated(account, source, "flow-filter") as copy:
        copy.catch_up()
        before = copied_at(copy, "orders")

        modify("include: postgres.*.*, exclude: postgres.public.notes, include: shop.*.*")
        until(lambda: "notes" not in copy.tables(), "the excluded table to go")
        assert copy.attempt("select * from notes") is None
        until(lambda: streams(copy).get("shop", [""])[0] == "needs_attention")
        assert "shop" in streams(copy)["shop"][1]

        source.query("insert into notes values (2)")
        source.query("create database shop")
        with source.connect(dbname="shop") as shop:
            shop.execute("create table items (id int primary key); insert into items values (7)")
        until(lambda: copy.attempt("select id from items", "flow_filter_shop") == [(7,)])

        modify("include: postgres.*.*")
        until(lambda: copy.attempt("select count(*) from notes") == [(2,)], "the included table")
        until(lambda: source.query(SLOTS) == [("postgres",)], "the slot of shop to be dropped")
        assert copy.attempt("select id from items", "flow_filter_shop") is None
        assert copied_at(copy, "orders") == before


def test_a_stopped_warehouse_catches_up_and_drops_what_was_deleted(fleet, account, source):
    with replicated(account, source, "flow-kept") as kept:
        with replicated(account, source, "flow-deleted") as deleted:
            kept.catch_up()
            deleted.catch_up()
            before = copied_at(kept, "orders")
            fleet.boreal("pause", "warehouse")
        source.query("insert into orders values (2)")
        assert len(source.query(SLOTS)) == 2
        fleet.boreal("kill", "warehouse")

        until(lambda: len(source.query(SLOTS)) == 1, "the slot to be dropped")
        kept.catch_up()
        assert kept.sql(IDS) == [(1,), (2,)]
        assert copied_at(kept, "orders") == before
        assert deleted.sql(IDS) == [(1,)]


@pytest.mark.long
def test_a_stopped_source_needs_attention_and_stays_stopped(account, source):
    rds = account.client("rds")

    def status():
        return rds.describe_db_clusters(DBClusterIdentifier="flow")["DBClusters"][0]["Status"]

    with replicated(account, source, "flow-stopped") as copy:
        copy.catch_up()
        before = copied_at(copy, "orders")
        rds.stop_db_cluster(DBClusterIdentifier="flow")
        try:
            until(lambda: status() == "stopped")
            until(lambda: "is stopped" in streams(copy)["postgres"][1])
            assert streams(copy)["postgres"][0] == "needs_attention"
            assert copy.sql(IDS) == [(1,)]
        finally:
            rds.start_db_cluster(DBClusterIdentifier="flow")
        source.query("insert into orders values (2)")
        copy.catch_up()
        assert copy.sql(IDS) == [(1,), (2,)]
        assert copied_at(copy, "orders") == before


@needed
@pytest.mark.long
def test_the_panels_and_alerts_have_data(fleet, account, source, tmp_path):
    dashboard = json.loads((DEPLOY / "grafana" / "dashboards" / "boreal.json").read_text())
    queries = [each["expr"] for panel in dashboard["panels"] for each in panel.get("targets", [])]
    panels = [
        each.replace("$cluster", "flow").replace("$__rate_interval", "30s")
        for each in filter(WAREHOUSE_METRIC.search, queries)
    ]
    alerted = WAREHOUSE_METRIC.findall((DEPLOY / "prometheus" / "alerts.yml").read_text())
    assert panels
    with replicated(account, source, "flow-metrics") as copy:
        copy.catch_up()
        with prometheus(tmp_path, fleet.directory / "prometheus-targets.json") as running:
            until(lambda: all(map(running.values, panels + alerted)), "data of every query")
