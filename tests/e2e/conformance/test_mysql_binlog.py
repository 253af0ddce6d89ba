"""Tools and features that depend on MySQL's binlog behave as on Aurora."""

from __future__ import annotations

import platform
import re
import subprocess
from urllib.request import urlopen

import pytest
from botocore.exceptions import ClientError

from boreal.local.ports import accepts
from tests.e2e.conformance.clusters import DATABASE, MYSQL_MASTER, PASSWORD
from tests.e2e.conformance.test_features import (
    create_deployment,
    create_integration,
)
from tests.e2e.zero_etl.replicated import Warehouse, namespace_arn
from tests.support.debian_packages import unpack
from tests.support.mysql_server import mysql_binaries
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until

_TRUST = "log_bin_trust_function_creators"
_FOR_INTEGRATIONS = {
    "aurora_enhanced_binlog": "1",
    "binlog_backup": "0",
    "binlog_format": "ROW",
    "binlog_replication_globaldb": "0",
    "binlog_row_image": "full",
    "binlog_row_metadata": "full",
}
_EXPORTER_OPTIONS = ("binlog_size", "info_schema.replica_host", "info_schema.processlist")


def _with_parameters(clusters, name, values):
    family = {"DBParameterGroupFamily": "aurora-mysql8.0", "Description": name}
    clusters.rds.create_db_cluster_parameter_group(DBClusterParameterGroupName=name, **family)
    clusters.rds.modify_db_cluster_parameter_group(
        DBClusterParameterGroupName=name,
        Parameters=[
            {"ParameterName": key, "ParameterValue": value, "ApplyMethod": "pending-reboot"}
            for key, value in values.items()
        ],
    )
    return clusters.mysql(name, like_aurora=True, DBClusterParameterGroupName=name)


@pytest.fixture(scope="module")
def with_binlog(clusters):
    return _with_parameters(clusters, "binlog", _FOR_INTEGRATIONS)


def _run(command, environment, script=None):
    return subprocess.run(
        command,
        env=environment,
        input=script or "",
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )


def _client(cluster, tool, *arguments, script=None):
    binaries, described = mysql_binaries(), cluster.described
    address = (f"--host={described['Endpoint']}", f"--port={described['Port']}")
    command = [binaries.tool(tool), "--no-defaults", *address, f"--user={MYSQL_MASTER}"]
    return _run([*command, *arguments], binaries.environment({"MYSQL_PWD": PASSWORD}), script)


def test_a_deployment_and_an_integration_need_their_parameters(mysql_aurora, tmp_path):
    with pytest.raises(ClientError, match=r"SourceClusterNotSupported.*binlog_format=ROW"):
        create_deployment(mysql_aurora)
    with pytest.raises(ClientError, match=r"InvalidParameterCombination.*aurora_enhanced_binlog=1"):
        create_integration(mysql_aurora, f"iceberg://{tmp_path}")


def test_boreal_compares_the_readers_rows_without_a_visible_binlog(fleet, mysql_aurora):
    mysql_aurora.query("create table compared (id int primary key) select 1 as id")
    assert mysql_aurora.query("select @@log_bin, @@gtid_executed") == [(0, "")]
    fleet.boreal("verify", f"--cluster={mysql_aurora.name}")


@pytest.mark.long
def test_a_dump_with_gtids_is_denied_and_can_be_imported(fleet, mysql_aurora, tmp_path):
    mysql_aurora.query("create table dumped (id int primary key) select 7 as id")
    dump = _client(mysql_aurora, "mysqldump", DATABASE, "dumped").stdout
    assert "ERROR 1227" in _client(mysql_aurora, "mysql", DATABASE, script=dump).stderr
    (tmp_path / "dump.sql").write_text(dump)
    options = ("--engine-version=3",)
    fleet.boreal("import", "dumped", f"--from={tmp_path / 'dump.sql'}", *options)
    assert "7" in fleet.boreal("mysql", "--cluster=dumped", "-e", "select id from app.dumped")


@pytest.mark.long
def test_mysqlbinlog_needs_binlog_format(mysql_aurora, with_binlog):
    with_binlog.query("call mysql.rds_set_configuration('binlog retention hours', 1)")
    ((file, *_),) = with_binlog.query("show master status")
    with_binlog.query("create table captured (id int primary key) select 42 as id")
    options = ("--read-from-remote-server", "--verbose", file)
    assert "###   @1=42" in _client(with_binlog, "mysqlbinlog", *options).stdout
    assert "Binary log is not open" in _client(mysql_aurora, "mysqlbinlog", *options).stderr


@pytest.fixture(scope="module")
def exporter(tmp_path_factory):
    root = tmp_path_factory.mktemp("exporter") / "debian"
    unpack(["prometheus-mysqld-exporter"], root)
    return root / "usr/bin/prometheus-mysqld-exporter"


def _scrape(exporter, cluster, endpoint):
    (port,) = free_ports(1)
    command = [
        exporter,
        f"--web.listen-address=127.0.0.1:{port}",
        f"--mysqld.address={cluster.described[endpoint]}:{cluster.described['Port']}",
        f"--mysqld.username={MYSQL_MASTER}",
        *(f"--collect.{each}" for each in _EXPORTER_OPTIONS),
    ]
    with subprocess.Popen(command, env={"MYSQLD_EXPORTER_PASSWORD": PASSWORD}) as process:
        try:
            until(lambda: accepts(port), "the exporter")
            with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=TIMEOUT_S) as response:
                return response.read().decode()
        finally:
            process.terminate()


@pytest.mark.long
def test_mysqld_exporter_finds_a_binlog_only_with_binlog_format(
    exporter, mysql_aurora, with_binlog
):
    for cluster, endpoint in (
        (with_binlog, "Endpoint"),
        (mysql_aurora, "Endpoint"),
        (mysql_aurora, "ReaderEndpoint"),
    ):
        metrics = _scrape(exporter, cluster, endpoint)
        assert "\nmysql_up 1\n" in metrics
        assert re.findall(r"\nmysql_exporter_collector_success(\S+) 0", metrics) == []
        assert "\nmysql_info_schema_replica_host_lag_seconds" in metrics
        assert ("\nmysql_binlog_size_bytes" in metrics) == (cluster is with_binlog)
        assert "\nmysql_slave_status" not in metrics


@pytest.fixture(scope="module")
def schema_change(tmp_path_factory):
    """Runs pt-online-schema-change. Its compiled modules must be those of this machine's Perl."""
    root = tmp_path_factory.mktemp("toolkit") / "debian"
    packages = ["percona-toolkit", "libdbi-perl", "libdbd-mysql-perl", "libmariadb3"]
    unpack(packages, root, platform.freedesktop_os_release()["VERSION_CODENAME"])
    (libraries,) = root.glob("usr/lib/*-linux-gnu")
    (modules,) = libraries.glob("perl5/*")
    environment = {"PERL5LIB": str(modules), "LD_LIBRARY_PATH": str(libraries)}

    def change(cluster, table):
        address = f"h={cluster.described['Endpoint']},P={cluster.described['Port']}"
        login = f"u={MYSQL_MASTER},p={PASSWORD},D={DATABASE},t={table}"
        options = ("--execute", "--no-version-check", "--recursion-method=none")
        tool = root / "usr/bin/pt-online-schema-change"
        command = ["/usr/bin/perl", tool, *options, "--alter=ADD b INT", f"{address},{login}"]
        return _run(command, environment)

    return change


@pytest.mark.long
def test_pt_online_schema_change_needs_trust_only_with_a_binlog(
    schema_change, mysql_aurora, with_binlog
):
    for cluster in (mysql_aurora, with_binlog):
        cluster.query("create table altered (id int primary key) select 1 as id")
    assert "log_bin_trust_function_creators" in schema_change(with_binlog, "altered").stderr
    with_binlog.rds.modify_db_cluster_parameter_group(
        DBClusterParameterGroupName=with_binlog.name,
        Parameters=[{"ParameterName": _TRUST, "ParameterValue": "1", "ApplyMethod": "immediate"}],
    )
    until(lambda: with_binlog.query(f"select @@{_TRUST}") == [(1,)], _TRUST)
    for cluster in (mysql_aurora, with_binlog):
        changed = schema_change(cluster, "altered")
        assert changed.returncode == 0, changed.stderr
        assert cluster.query("select id, b from altered") == [(1, None)]


@pytest.mark.long
def test_an_integration_works_with_its_parameters(clusters, with_binlog):
    warehouse = Warehouse(clusters.account, with_binlog.name)
    created = create_integration(with_binlog, namespace_arn(clusters.account))
    with_binlog.query("create table orders (id int primary key)")
    for count in (1, 2):
        with_binlog.query(f"insert into orders values ({count})")
        query = f"select count(*) from {DATABASE}.orders"
        until(lambda n=count, sql=query: warehouse.attempt(sql) == [(n,)], f"{count} rows")
    clusters.rds.delete_integration(IntegrationIdentifier=created["IntegrationArn"])


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_a_deployment_switches_over_with_any_binlog_format(clusters):
    blue = _with_parameters(clusters, "mysql-blue", {"binlog_format": "MIXED"})

    def reaches(status):
        (found,) = clusters.rds.describe_blue_green_deployments(**named)["BlueGreenDeployments"]
        return found["Status"] == status

    key = "BlueGreenDeploymentIdentifier"
    named = {key: create_deployment(blue)["BlueGreenDeployment"][key]}
    until(lambda: reaches("AVAILABLE"), "green")
    blue.query("create table orders (id int primary key) select 1 as id")
    clusters.rds.switchover_blue_green_deployment(**named)
    until(lambda: reaches("SWITCHOVER_COMPLETED"), "the switchover")
    blue.query("insert into orders values (2)", across_restarts=True)
    assert blue.query("select count(*) from orders") == [(2,)]
