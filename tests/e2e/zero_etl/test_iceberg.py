"""An integration keeps Iceberg tables equal to the source's, at whole transactions, through kills.

Method: a real fleet writes to a directory, which the test reads without Boreal.
"""

from __future__ import annotations

import random
import shutil
from contextlib import suppress

from pyiceberg.table import StaticTable

from boreal.urls import with_database
from tests.e2e.zero_etl.replicated import replicated
from tests.support.waiting import until


def opened(directory):
    """None while there is no such table."""
    with suppress(FileNotFoundError):
        return StaticTable.from_metadata(str(directory))
    return None


def rows_of(iceberg, **scan):
    return sorted(tuple(row.values()) for row in iceberg.scan(**scan).to_arrow().to_pylist())


def wait_for(directory, rows):
    until(lambda: (found := opened(directory)) and rows_of(found) == rows, f"{rows[:3]} in Iceberg")


def test_changes_ddl_and_a_kill(fleet, account, postgres, tmp_path):
    postgres.query(
        "create table accounts (id int primary key, balance int);"
        "insert into accounts select n, 100 from generate_series(1, 50) n;"
        "create table terms (id int primary key, ends date, length interval);"
        "insert into terms values (1, 'infinity', '1 mon 25:00')"
    )
    tables, chance = tmp_path / "postgres" / "public", random.Random(1)
    url = f"iceberg://{tmp_path}?interval=1"
    with replicated(account, postgres, "lake", TargetArn=url) as integration:
        wait_for(tables / "accounts", [(n, 100) for n in range(1, 51)])
        until(lambda: "infinity" in integration.tables()["terms"][1], "the failure of terms")
        assert integration.tables()["terms"][0] == "Failed"
        for step in range(20):
            change = "update accounts set balance = balance + {} where id = {};"
            postgres.query("".join(change.format(x, chance.randint(1, 50)) for x in (step, -step)))
            if step == 10:
                fleet.boreal("kill", "warehouse")
                fleet.boreal("restart", "warehouse")
        postgres.query("alter table accounts add note text default 'new'")
        postgres.query("update terms set ends = null")
        wait_for(tables / "accounts", postgres.query("select * from accounts order by id"))
        wait_for(tables / "terms", [(1, None, "1 mon 25:00:00")])
        accounts = opened(tables / "accounts")
        for snapshot in accounts.snapshots():
            assert sum(x[1] for x in rows_of(accounts, snapshot_id=snapshot.snapshot_id)) == 5000

        postgres.query("alter table terms rename to contracts")
        wait_for(tables / "contracts", [(1, None, "1 mon 25:00:00")])
        until(lambda: not (tables / "terms").exists(), "the removal of the former name")

        postgres.query("alter table contracts drop constraint terms_pkey; delete from contracts")
        until(lambda: not (tables / "contracts").exists(), "the removal of the failed table")
        assert integration.tables()["contracts"][0] == "Failed"
    assert opened(tables / "accounts")


def test_a_database_that_leaves_the_filter_takes_only_its_own_tables(account, postgres, tmp_path):
    other = with_database(postgres.dsn, "leaving")
    postgres.query("create database leaving")
    for dsn in (postgres.dsn, other):
        postgres.query("create table items (id int primary key); insert into items values (1)", dsn)
    stays, leaves = (tmp_path / each / "public" / "items" for each in ("postgres", "leaving"))
    options = {
        "TargetArn": f"iceberg://{tmp_path}?interval=1",
        "DataFilter": "include: postgres.*.*, include: leaving.*.*",
    }
    with replicated(account, postgres, "filtered", **options) as integration:
        for each in (stays, leaves):
            wait_for(each, [(1,)])
        users_copy = shutil.copytree(leaves, leaves.with_name("saved"))
        account.client("rds").modify_integration(
            IntegrationIdentifier=integration.arn, DataFilter="include: postgres.*.*"
        )
        until(lambda: not leaves.exists(), "the removal of the excluded table")
    until(lambda: not postgres.entry().spec.integrations, "the integration's deletion")
    assert rows_of(opened(stays)) == [(1,)]
    assert opened(users_copy)
    postgres.query("drop database leaving")
