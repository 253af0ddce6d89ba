"""The application's tests. They use only what Aurora has too."""

import os
import time

import boto3
import psycopg
import shop


def column(query):
    with psycopg.connect(os.environ["DATABASE_URL"]) as connection:
        return [value for (value,) in connection.execute(query)]


def writers(rds):
    (cluster,) = rds.describe_db_clusters(DBClusterIdentifier="main")["DBClusters"]
    return {x["DBInstanceIdentifier"] for x in cluster["DBClusterMembers"] if x["IsClusterWriter"]}


def test_the_init_scripts_have_seeded_the_products():
    by_sql = column("select name from products order by name")
    assert shop.products() == by_sql == ["apple", "Banana", "cherry"]


def test_a_failover_loses_no_order():
    rds, deadline = boto3.client("rds"), time.monotonic() + 120
    placed, former = [*column("select id from orders"), shop.order("apple")], writers(rds)
    rds.failover_db_cluster(DBClusterIdentifier="main")
    while writers(rds) <= former:
        assert time.monotonic() < deadline
        placed.append(shop.order("Banana"))
    placed.append(shop.order("cherry"))
    assert sorted(column("select id from orders")) == sorted(placed)
