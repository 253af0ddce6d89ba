"""Compares a stock MySQL with the cluster that its dump was imported into."""

from __future__ import annotations

from boreal.local.cluster import directory_of
from tests.e2e.mysql.cluster import MysqlCluster, rows


def imported(fleet, name):
    return MysqlCluster(directory_of(fleet.directory, name))


def contents(connection, schema, *, without=()):
    """The checksum of each table's stored bytes, and its AUTO_INCREMENT counter."""
    with connection:
        rows(connection, "set information_schema_stats_expiry = 0")
        counters = """select table_name, ifnull(auto_increment, 1) from information_schema.tables
            where table_schema = %s and table_type = 'BASE TABLE'"""
        checksums = {
            name: rows(connection, f"checksum table {schema}.`{name.replace('`', '``')}`")[0][1]
            for name, _ in rows(connection, counters, (schema,))
        }
        assert checksums
        # A counter is right only once its table has been opened.
        found = rows(connection, counters, (schema,))
        return {name: (value, checksums[name]) for name, value in found if name not in without}
