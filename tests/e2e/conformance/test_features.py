"""Boreal's features work despite Aurora's refusals, and need the parameters that Aurora's need."""

from __future__ import annotations

from contextlib import closing

import pytest
from botocore.exceptions import ClientError

from boreal.engines.postgres.wal_positions import INSERT_LSN
from lab.sessions.postgres import PostgresSession
from tests.e2e import rds as calls
from tests.e2e.conformance.clusters import PASSWORD
from tests.e2e.zero_etl.replicated import Warehouse, namespace_arn
from tests.support.waiting import TIMEOUT_S, until

FOR_INTEGRATIONS = {
    "rds.logical_replication": "1",
    "aurora.enhanced_logical_replication": "1",
    "aurora.logical_replication_backup": "0",
    "aurora.logical_replication_globaldb": "0",
}


def lab_session(cluster, **options):
    with cluster.connect(**options) as connection:
        return closing(PostgresSession(f"{connection.info.dsn} password={PASSWORD}", TIMEOUT_S))


def test_the_lab_reads_wal_positions(aurora):
    with lab_session(aurora) as writer, lab_session(aurora, reader=True) as reader:
        before = writer.log_position()
        writer.run("create table positions (id int)")
        assert writer.log_position() > before
        mark = writer.committed()
        until(lambda: reader.has_applied(mark), "the reader")
        assert not reader.has_applied("FFFF/0")


def test_a_wal_position_is_that_of_postgresqls_function(plain):
    function = "pg_current_wal_insert_lsn()"
    ((first, found, last),) = plain.query(
        f"select {function} - '0/0', {INSERT_LSN} - '0/0', {function} - '0/0'"
    )
    assert first <= found <= last


def test_verify_leaves_out_the_rows_of_rdsadmin(fleet, aurora):
    assert "rdsadmin" not in fleet.boreal("verify", f"--cluster={aurora.name}")


def create_deployment(cluster):
    return cluster.rds.create_blue_green_deployment(
        BlueGreenDeploymentName=cluster.name, Source=cluster.described["DBClusterArn"]
    )


def create_integration(cluster, target):
    return cluster.rds.create_integration(
        IntegrationName=cluster.name, SourceArn=cluster.described["DBClusterArn"], TargetArn=target
    )


def test_a_deployment_and_an_integration_need_their_parameters(aurora, tmp_path):
    with pytest.raises(ClientError, match=r"SourceClusterNotSupported.*rds.logical_replication=1"):
        create_deployment(aurora)
    with pytest.raises(ClientError, match=r"InvalidParameterCombination.*enhanced_logical"):
        create_integration(aurora, f"iceberg://{tmp_path}")


def with_own_group(clusters, name):
    family = {"DBParameterGroupFamily": "aurora-postgresql17", "Description": name}
    clusters.rds.create_db_cluster_parameter_group(DBClusterParameterGroupName=name, **family)
    cluster = clusters.postgres(name, major=17, DBClusterParameterGroupName=name)
    cluster.query("create table orders (id int primary key)")
    return cluster


def set_parameters(cluster, values):
    cluster.rds.modify_db_cluster_parameter_group(
        DBClusterParameterGroupName=cluster.name,
        Parameters=[
            {"ParameterName": name, "ParameterValue": value, "ApplyMethod": "pending-reboot"}
            for name, value in values.items()
        ],
    )


def reboot_with(cluster, wal_level):
    set_parameters(cluster, {"rds.logical_replication": str(int(wal_level == "logical"))})
    calls.available(cluster.rds, cluster.name)
    cluster.rds.reboot_db_instance(DBInstanceIdentifier=f"{cluster.name}-1")
    until(
        lambda: cluster.query("show wal_level", across_restarts=True) == [(wal_level,)], wal_level
    )
    calls.available(cluster.rds, cluster.name)


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_an_integration_misses_no_row_that_was_written_without_its_parameter(clusters):
    source, target = with_own_group(clusters, "source"), namespace_arn(clusters.account)
    warehouse = Warehouse(clusters.account, "source")

    def await_rows(count):
        query = "select count(*) from public.orders"
        until(lambda: warehouse.attempt(query) == [(count,)], f"{count} rows")

    def errors():
        (found,) = clusters.rds.describe_integrations(**named)["Integrations"]
        return found.get("Errors")

    set_parameters(source, FOR_INTEGRATIONS)
    with pytest.raises(ClientError, match="pending-reboot"):
        create_integration(source, target)
    reboot_with(source, "logical")
    named = {"IntegrationIdentifier": create_integration(source, target)["IntegrationArn"]}
    source.query("insert into orders values (1)")
    await_rows(1)

    reboot_with(source, "replica")
    source.query("insert into orders values (2)")
    until(lambda: "rds.logical_replication=1" in str(errors()), "the integration's error")
    reboot_with(source, "logical")
    source.query("insert into orders values (3)")
    await_rows(3)
    clusters.rds.delete_integration(**named)


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_a_deployment_becomes_invalid_without_its_parameter(clusters):
    blue = with_own_group(clusters, "blue")

    def reaches(status):
        (found,) = clusters.rds.describe_blue_green_deployments(**named)["BlueGreenDeployments"]
        return found["Status"] == status and found

    reboot_with(blue, "logical")
    key = "BlueGreenDeploymentIdentifier"
    named = {key: create_deployment(blue)["BlueGreenDeployment"][key]}
    until(lambda: reaches("AVAILABLE"), "green")
    reboot_with(blue, "replica")
    invalid = until(lambda: reaches("INVALID_CONFIGURATION"), "the deployment to end")
    assert "rds.logical_replication=1" in invalid["StatusDetails"]
    clusters.rds.delete_blue_green_deployment(**named, DeleteTarget=True)
