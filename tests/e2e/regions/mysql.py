"""Queries and comparisons for the members of a global cluster of MySQL."""

from __future__ import annotations

from tests.e2e.mysql.test_readers import checksums
from tests.support.waiting import until


def reader_of(secondary):
    """The name of its first instance, once that takes clients."""
    secondary.await_following()
    name = secondary.instances[0]
    until(lambda: secondary.instance_status(name).takes_clients, f"{name} to take clients")
    return name


def assert_equal(primary, secondary, **options):
    """Every reader of both regions comes to have the writer's GTIDs and tables."""
    gtids, tables = primary.gtids(), checksums(primary)
    for cluster, names in ((primary, primary.reader_names()), (secondary, secondary.instances)):
        for dsn in map(cluster.dsn_of, names):
            until(
                lambda at=cluster, dsn=dsn: at.gtids(dsn, **options) == gtids, f"the GTIDs {gtids}"
            )
            assert checksums(cluster, dsn, **options) == tables


def server_uuid(cluster):
    return cluster.query("select @@server_uuid")[0][0]


def next_id(cluster):
    """The id of a row that is deleted again, so that only the counter remembers it."""
    statements = ("insert into counted values ()", "delete from counted", "select last_insert_id()")
    return cluster.run(*statements)[0][0]
