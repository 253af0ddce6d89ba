"""A MySQL server runs with the parameters that the AWS API reports.

Method: every parameter that a group describes is compared with the server's variables.
"""

from __future__ import annotations

import pymysql
import pytest

from aws_api.engines import no_effect
from boreal.engines import MYSQL, formulas
from boreal.engines.mysql.defaults import defaults_of
from boreal.engines.mysql.parameters import OF_THE_AGENT, OF_THE_PLUGIN, PARAMETERS
from tests.e2e import rds as calls
from tests.e2e.conformance.clusters import VERSION_84
from tests.support.prepared_mysql import run
from tests.support.waiting import until

_NOT_COMPARABLE = {
    *OF_THE_AGENT,
    *OF_THE_PLUGIN,  # their effects have tests of their own
    *(name for name, each in PARAMETERS.items() if not each.is_variable),
    *(name for name, each in PARAMETERS.items() if each.default == "default"),
    *no_effect.PARAMETERS[MYSQL].keys() - no_effect.FIXED_IN_MYSQL.keys(),
    "innodb_buffer_pool_size",  # at most a share of this machine's memory
}
_AS_SHOWN = {
    ("sql_mode", "0"): "",
    ("authentication_policy", "*:caching_sha2_password"): "*,,",
    ("updatable_views_with_limit", "1"): "YES",
}


def _reported(rds, group):
    pages = rds.get_paginator("describe_db_cluster_parameters").paginate(
        DBClusterParameterGroupName=group
    )
    return {
        no_effect.setting_name(each["ParameterName"]): each["ParameterValue"]
        for each in pages.search("Parameters")
        if "ParameterValue" in each
    }


def _mismatches(cluster, reported):
    """The reported and the actual value of each parameter for which they differ."""
    names = sorted(reported.keys() - _NOT_COMPARABLE)
    (row,) = cluster.query("select " + ", ".join(f"@@global.{name}" for name in names))
    actual = {name: str(x).removesuffix(".0") for name, x in zip(names, row, strict=True)}

    def as_shown(name, value):
        if not formulas.is_formula(value):
            return _AS_SHOWN.get((name, value), value)
        return str(formulas.evaluate(value, memory_bytes=16 << 30, cpus=2, rounds_log=True))

    return {x: (reported[x], actual[x]) for x in names if as_shown(x, reported[x]) != actual[x]}


@pytest.mark.parametrize(
    ("fixture", "major", "version"),
    [
        ("mysql_aurora", "8.0", "3.08.2"),
        pytest.param("mysql_aurora_84", "8.4", "8.4.7", marks=pytest.mark.long),
    ],
)
@pytest.mark.conforms
def test_the_server_has_every_value_of_the_default_group(
    request, clusters, *, fixture, major, version
):
    cluster = request.getfixturevalue(fixture)
    reported = _reported(clusters.rds, f"default.aurora-mysql{major}")
    assert _mismatches(cluster, reported) == {}
    assert defaults_of(version).items() <= reported.items()
    assert reported["sql_mode"] == "0"


@pytest.mark.conforms
def test_version_3_has_foreign_keys_to_any_key_and_truncates(mysql_aurora):
    tables = (
        "create table any_key (a char(2), key (a))",
        "create table to_any_key (a char(2), foreign key (a) references any_key (a))",
    )
    with mysql_aurora.connect(ssl=None, ssl_disabled=True) as session:
        run(session, *tables, "insert any_key values ('abc')")
    replayed = "select count(*) from information_schema.tables where table_name = 'to_any_key'"
    until(lambda: mysql_aurora.query(replayed, reader=True) == [(1,)], "the reader's table")
    until(lambda: mysql_aurora.query("table any_key", reader=True) == [("ab",)], "the reader's row")


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_version_84_requires_tls_until_a_group_says_otherwise(clusters):
    rds, name = clusters.rds, "mysql-tls"
    group = {"DBClusterParameterGroupName": name}

    def choose(**values):
        given = [
            {"ParameterName": key, "ParameterValue": value, "ApplyMethod": "pending-reboot"}
            for key, value in values.items()
        ]
        rds.modify_db_cluster_parameter_group(**group, Parameters=given)

    rds.create_db_cluster_parameter_group(
        **group, DBParameterGroupFamily="aurora-mysql8.4", Description="for one test"
    )
    choose(tls_version="TLSv1.2", character_set_client="sjis", max_join_size="1000")
    cluster = clusters.mysql(name, like_aurora=True, version=VERSION_84, readers=1, **group)
    for reader in (False, True):
        with pytest.raises(pymysql.OperationalError, match="insecure transport"):
            cluster.connect(reader=reader, ssl=None, ssl_disabled=True)
    cluster.query("create table t as select 'ä' a")
    rds.failover_db_cluster(DBClusterIdentifier=name)
    calls.available(rds, name)
    cluster.wait_for_reader()
    cluster.query("update t set a = 'ö'", across_restarts=True)
    until(lambda: cluster.query("table t", reader=True, across_restarts=True) == [("ö",)], "replay")

    choose(require_secure_transport="OFF")
    required = "select @@require_secure_transport"
    until(lambda: cluster.query(required, across_restarts=True) == [(0,)], "the setting")
    cluster.connect(ssl=None, ssl_disabled=True).close()
    calls.deleted(rds, name)
