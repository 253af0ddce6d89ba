"""A cluster starts and replicates with all public parameter groups of its engine merged.

Method: values that could harm Boreal's own connections are added. A later group's value wins.
"""

from __future__ import annotations

import psycopg
import pymysql
import pytest

from tests.e2e import rds as calls
from tests.e2e.conformance.clusters import VERSION_84
from tests.support.aws_api.parameter_groups import PUBLIC_GROUPS, changes
from tests.support.waiting import until

pytestmark = pytest.mark.long

_PRELOADED = "shared_preload_libraries"
_OF_POSTGRES = {
    "wal_sender_timeout": "1",
    "hot_standby_feedback": "0",
    "max_connections": "50",
    "reserved_connections": "5",
    "max_wal_senders": "5",
    "shared_buffers": "{DBInstanceClassMemory/262144}",
    "password_encryption": "md5",
    "ssl_min_protocol_version": "TLSv1.3",
    "ssl_tls13_ciphers": "TLS_AES_128_GCM_SHA256",
    "ssl_groups": "X25519MLKEM768,secp384r1",
}
_OF_MYSQL = {
    "aurora_enable_validate_password_component": "1",
    "validate_password.length": "100",
    "tls_version": "TLSv1.2",
    "ssl_cipher": "ECDHE-RSA-AES256-GCM-SHA384",
    "thread_stack": "262144",
    "innodb_buffer_pool_size": "{DBInstanceClassMemory/64}",
}


def _merged_group(clusters, family, more):
    engine = family.rstrip("0123456789.")
    groups = [values for name, values in PUBLIC_GROUPS.items() if name.startswith(engine)]
    merged = {name: value for each in (*groups, more) for name, value in each.items()}
    if _PRELOADED in merged:
        libraries = {x for each in groups for x in each.get(_PRELOADED, "").split(",") if x}
        merged[_PRELOADED] = ",".join(sorted(libraries))
    group = {"DBClusterParameterGroupName": f"public-{engine}"}
    clusters.rds.create_db_cluster_parameter_group(
        **group, DBParameterGroupFamily=family, Description="all public groups"
    )
    for parameters in changes(merged):
        clusters.rds.modify_db_cluster_parameter_group(**group, Parameters=parameters)
    return group


def _replicates(cluster):
    cluster.query("create table t as select 1 as n")
    listed = "select count(*) from information_schema.tables where table_name = 't'"
    until(lambda: cluster.query(listed, reader=True) == [(1,)], "the reader's table")


def test_postgres_runs_with_all_of_them(clusters):
    group = _merged_group(clusters, "aurora-postgresql18", _OF_POSTGRES)
    cluster = clusters.postgres("public-postgres", major=18, readers=1, **group)
    _replicates(cluster)
    shown = ("wal_sender_timeout", "max_connections", "max_wal_senders", "hot_standby_feedback")
    assert [cluster.query(f"show {each}")[0][0] for each in shown] == ["1ms", "50", "10", "on"]
    cipher = "select cipher from pg_stat_ssl where pid = pg_backend_pid()"
    assert cluster.query(cipher) == [("TLS_AES_128_GCM_SHA256",)]
    with pytest.raises(psycopg.OperationalError, match="protocol version"):
        cluster.connect(ssl_max_protocol_version="TLSv1.2")
    cluster.query("create role former login password 'secret'")
    cluster.connect(user="former", password="secret", require_auth="md5").close()
    calls.deleted(clusters.rds, cluster.name)


@pytest.mark.expects("restart", "failover")
def test_mysql_runs_with_all_of_them(clusters):
    group = _merged_group(clusters, "aurora-mysql8.4", _OF_MYSQL)
    cluster = clusters.mysql("public-mysql", version=VERSION_84, readers=1, **group)
    clusters.rds.failover_db_cluster(DBClusterIdentifier=cluster.name)
    calls.available(clusters.rds, cluster.name)
    cluster.wait_for_reader()
    _replicates(cluster)
    assert cluster.query("show status like 'Ssl_cipher'")[0][1] == "ECDHE-ECDSA-AES256-GCM-SHA384"
    with pytest.raises(pymysql.OperationalError, match="policy requirements"):
        cluster.query("create user jane identified by 'Not-100-characters'")
    calls.deleted(clusters.rds, cluster.name)
