"""Goal: the AWS API reports an integration truthfully, and the control plane protects its source.

Method: boto3 and `boreal` on clones in a real fleet, whose warehouse is stopped and started.
"""

from __future__ import annotations

from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest

from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState
from tests.e2e.zero_etl.replicated import replicated
from tests.support.aws_api.notifying import refused
from tests.support.live_directory import find
from tests.support.waiting import until


def described(rds, arn):
    return rds.describe_integrations(IntegrationIdentifier=arn)["Integrations"][0]


def await_status(rds, arn, status):
    until(lambda: described(rds, arn)["Status"] == status, f"the status {status}")


def await_deleted(rds, arn):
    named = [{"Name": "integration-arn", "Values": [arn]}]
    until(lambda: not rds.describe_integrations(Filters=named)["Integrations"], "its deletion")


@pytest.fixture
def clone(create, postgres):
    """Makes a clone that has a source's parameters."""
    return lambda *arguments: create(*arguments, f"--from={postgres.config.name}", verb="clone")


@contextmanager
def suspended_warehouse(fleet):
    fleet.boreal("pause", "warehouse")
    try:
        yield
    finally:
        fleet.boreal("resume", "warehouse")


@pytest.mark.long
def test_a_paused_source_resumes_cannot_be_deleted_and_passes_nothing_on(fleet, account, clone):
    rds, source = account.client("rds"), clone("guarded", "--pause-after=1")
    until(lambda: source.entry().state.phase == ClusterState.PAUSED, "the pause")
    with replicated(account, source, "guarded") as copy:
        await_status(rds, copy.arn, "active")
        assert source.entry().spec.power == ClusterSpec.RUNNING
        assert "boreal integration drop guarded" in fleet.boreal(
            "drop", "guarded", "--yes", check=False
        )
        with refused("InvalidDBClusterStateFault", copy.id):
            rds.delete_db_cluster(DBClusterIdentifier="guarded", SkipFinalSnapshot=True)
        rds.create_db_cluster_snapshot(
            DBClusterIdentifier="guarded", DBClusterSnapshotIdentifier="guarded"
        )
        assert not fleet.catalog(lambda catalog: catalog.get("snapshot-guarded")).spec.integrations
        fleet.boreal("drop", "snapshot-guarded", "--yes")
        text = 'include: postgres.*."größe", include: postgres.*./^[a-c]/'
        rds.modify_integration(IntegrationIdentifier=copy.arn, DataFilter=text)
        await_status(rds, copy.arn, "active")
        assert described(rds, copy.arn)["DataFilter"] == text
        assert source.entry().spec.power == ClusterSpec.RUNNING
    await_deleted(rds, copy.arn)
    until(lambda: source.entry().state.phase == ClusterState.PAUSED, "the next pause")


@pytest.mark.long
def test_status_events_and_alarms_while_the_warehouse_is_down(fleet, account, postgres):
    def messages():
        found = rds.describe_events(SourceType="zero-etl", SourceIdentifier=copy.id)["Events"]
        return " ".join(each["Message"] for each in found)

    def alarm_is(state):
        alarms = cloudwatch.describe_alarms(AlarmNames=["stopped"], StateValue=state)
        return bool(alarms["MetricAlarms"])

    def lag():
        now = datetime.now(UTC)
        period = {"StartTime": now - timedelta(minutes=5), "EndTime": now, "Period": 10}
        found = cloudwatch.get_metric_statistics(
            **metric, **period, MetricName="IntegrationLag", Statistics=["Average"]
        )
        return found["Datapoints"]

    rds, cloudwatch = account.client("rds"), account.client("cloudwatch")
    with replicated(account, postgres, "watched") as copy:
        dimensions = [{"Name": "IntegrationId", "Value": copy.id}]
        metric = {"Namespace": "AWS/Redshift", "Dimensions": dimensions}
        cloudwatch.put_metric_alarm(
            **metric,
            AlarmName="stopped",
            MetricName="IntegrationState",
            Statistic="Maximum",
            Period=10,
            EvaluationPeriods=1,
            ComparisonOperator="GreaterThanThreshold",
            Threshold=2,
        )
        copy.catch_up()
        until(lambda: "was created" in messages(), "the event of its creation")
        assert until(lag, "a sample of the lag")[0]["Unit"] == "Seconds"
        with suspended_warehouse(fleet):
            found = described(rds, copy.arn)
            assert found["Status"] == "needs_attention"
            assert found["Errors"][0]["ErrorCode"] == "WarehouseUnavailable"
            until(lambda: alarm_is("ALARM"), "the alarm")
            until(lambda: "needs attention" in messages(), "the event of the failure")
        until(lambda: alarm_is("OK"), "the end of the alarm")
    cloudwatch.delete_alarms(AlarmNames=["stopped"])


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
def test_a_source_runs_again_after_a_stop_and_after_a_restart_of_the_fleet(fleet, account, clone):
    rds, source = account.client("rds"), clone("stopped")
    with replicated(account, source, "stopped") as copy:
        copy.catch_up()
        rds.stop_db_cluster(DBClusterIdentifier="stopped")
        until(lambda: source.entry().state.phase == ClusterState.STOPPED, "the stop")
        await_status(rds, copy.arn, "needs_attention")
        rds.start_db_cluster(DBClusterIdentifier="stopped")
        await_status(rds, copy.arn, "active")
        fleet.boreal("down")
        fleet.up()
        until(lambda: source.entry().state.phase == ClusterState.AVAILABLE, "a writer, unasked")
        copy.catch_up()


@pytest.mark.long
def test_a_namespace_that_is_deleted_while_the_warehouse_is_down_loses_its_files(fleet, account):
    def files():
        return list(find(fleet.directory / "warehouse", f"*{namespace['namespaceId']}*"))

    serverless = account.client("redshift-serverless")
    namespace = serverless.create_namespace(namespaceName="doomed")["namespace"]
    serverless.create_workgroup(namespaceName="doomed", workgroupName="doomed")
    account.client("redshift-data").execute_statement(
        WorkgroupName="doomed", Database="dev", Sql="create table kept as select 1 as id"
    )
    until(files, "the namespace's files")
    with suspended_warehouse(fleet):
        serverless.delete_workgroup(workgroupName="doomed")
        serverless.delete_namespace(namespaceName="doomed")
        fleet.boreal("restart", "aws")
        assert files()
    until(lambda: not files(), "the deletion of the files")
