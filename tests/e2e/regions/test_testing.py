"""Goal: `boreal.testing` gives users linked regions, and the faults to try on them.

Method: two `Cluster`s go through a switchover, the loss of a region and its return.
"""

import psycopg
import pytest

from boreal.testing import Cluster


def execute(dsn, statement):
    with psycopg.connect(dsn, autocommit=True) as connection:
        cursor = connection.execute(statement)
        return cursor.fetchall() if cursor.description else []


@pytest.mark.long
def test_a_headless_secondary_takes_over_and_the_primary_comes_back():
    primary = Cluster(region="us-east-2", like_aurora=False)
    with primary as east, Cluster(secondary_of=east) as west:
        east.link(west, round_trip_ms=80)
        execute(west.global_dsn, "create table orders as select 42 id")
        west.switch_over_here()
        assert execute(west.dsn, "table orders") == [(42,)]
        assert execute(west.dsn, "show boreal.like_aurora") == [("off",)]

        east.start_region()  # returns once it follows
        west.kill_region()
        east.switch_over_here(allow_data_loss=True)
        execute(east.dsn, "insert into orders values (43)")
        west.start_region()
        assert execute(west.global_dsn, "select count(*) from orders") == [(2,)]
        assert execute(west.reader_dsn, "select pg_is_in_recovery()") == [(True,)]
