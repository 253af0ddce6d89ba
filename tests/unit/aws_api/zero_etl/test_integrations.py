"""Goal: RDS's calls for integrations store what was asked, and report only what is known.

Method: the handlers on an in-memory catalog and warehouse. Events and metrics are pure functions
of the same reports.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from aws_api.cloudwatch.integrations import samples
from aws_api.rds.events.integrations import derive
from aws_api.rds.integration_status import observe, report
from boreal.engines import MYSQL, required_parameters
from boreal.rpc.generated.warehouse_pb2 import IntegrationStatus
from tests.support.aws_api.fake_control import opt_out
from tests.support.aws_api.policies import allow, deny

ALLOWED = [{"Key": "boreal:allow-unencrypted", "Value": "true"}]


@pytest.fixture
def key(rds, valid):
    return rds("CreateIntegration", **valid)["IntegrationArn"].rpartition(":")[2]


def state(rds, key):
    (found,) = rds("DescribeIntegrations", IntegrationIdentifier=key)["Integrations"]
    return found["Status"], *(each["ErrorCode"] for each in found["Errors"])


def reported(state="ACTIVE", **fields):
    return IntegrationStatus(name="orders", cluster="main", state=state, **fields)


@pytest.mark.parametrize(
    ("wrong", "code", "saying"),
    [
        ({"SourceArn": "arn:aws:rds:us-west-2:1:cluster:x"}, "DBClusterNotFoundFault", "x"),
        ({"SourceArn": "arn:aws:rds:us-west-2:1:db:main"}, "InvalidParameterValue", "DB cluster"),
        ({"TargetArn": "s3://key:secret@bucket"}, "InvalidParameterValue", "list-namespaces"),
        ({"TargetArn": "iceberg://key:secret@b"}, "InvalidParameterValue", "environment"),
        ({"DataFilter": "include: *.*"}, "InvalidParameterValue", "DATABASE.SCHEMA.TABLE"),
        ({"KMSKeyId": "k"}, "InvalidParameterCombination", "KMSKeyId"),
        ({"DataRules": "{}"}, "InvalidParameterCombination", "DataRules"),
    ],
)
def test_a_refused_call_starts_no_warehouse(rds, warehouse, valid, wrong, code, saying):
    error = rds.refusal("CreateIntegration", **valid | wrong)
    assert (error.code, saying in error.message, "secret" in error.message) == (code, True, False)
    assert not warehouse.exists
    assert rds("DescribeIntegrations")["Integrations"] == []


@pytest.mark.parametrize("by_fleet", [False, True])
def test_an_encrypted_source_needs_consent(rds, valid, by_fleet):
    rds.catalog.entries["main"].state.encrypted = not by_fleet
    rds.context.deployment = replace(rds.context.deployment, encrypts_every_volume=by_fleet)
    assert "allow-unencrypted" in rds.refusal("CreateIntegration", **valid).message
    assert rds("CreateIntegration", **valid, Tags=ALLOWED)["Tags"] == ALLOWED


def test_names_quota_filters_and_pages(rds, valid):
    for number in range(5):
        target = {"TargetArn": f"iceberg:///lake/{number}"} if number else {}
        last = rds("CreateIntegration", **valid | target | {"IntegrationName": f"i{number}"})
    taken = {"IntegrationName": "I0"}
    assert rds.refusal("CreateIntegration", **valid | taken).code == "IntegrationAlreadyExistsFault"
    assert rds.refusal("CreateIntegration", **valid).code == "IntegrationQuotaExceededFault"
    renaming = rds.refusal(
        "ModifyIntegration", IntegrationIdentifier=last["IntegrationArn"], **taken
    )
    assert renaming.code == "IntegrationConflictOperationFault"

    def names(**parameters):
        found = rds("DescribeIntegrations", **parameters)["Integrations"]
        return [each["IntegrationName"] for each in found]

    opt_out(rds)
    marker = rds("DescribeIntegrations", MaxRecords=3)["Marker"]
    assert names(MaxRecords=2, Marker=marker) == ["i3", "i4"]
    assert names(Filters=[{"Name": "target-arn", "Values": [valid["TargetArn"]]}]) == ["i0"]
    assert len(names(Filters=[{"Name": "source-arn", "Values": [valid["SourceArn"]]}])) == 5
    assert names(Filters=[{"Name": "status", "Values": ["active"]}]) == []


def test_the_status_follows_the_warehouse(rds, warehouse, key):
    assert state(rds, key) == ("creating",)
    rds.now += 120
    assert state(rds, key) == ("needs_attention", "WarehouseUnavailable")
    warehouse.statuses[key] = reported(streams=[{"failed_tables": 1}])
    assert state(rds, key) == ("active", "TablesFailed")
    change = {"IntegrationIdentifier": key, "DataFilter": "include: a.*.*"}
    assert rds("ModifyIntegration", **change)["Status"] == "modifying"
    warehouse.statuses[key] = reported("NEEDS_ATTENTION", error="no database a")
    assert state(rds, key) == ("needs_attention", "ReplicationInterrupted")
    warehouse.statuses[key] = reported(data_filter=change["DataFilter"])
    assert state(rds, key) == ("active",)
    warehouse.down = True
    assert state(rds, key) == ("needs_attention", "WarehouseUnavailable")


def test_it_is_deleting_until_the_warehouse_has_released_the_source(rds, warehouse, key):
    warehouse.statuses[key] = reported(iceberg_url="iceberg:///lake")
    for _ in range(2):
        assert rds("DeleteIntegration", IntegrationIdentifier=key)["Status"] == "deleting"
    assert not rds.catalog.entries["main"].spec.integrations
    assert state(rds, key) == ("deleting",)
    refused = rds.refusal("ModifyIntegration", IntegrationIdentifier=key, Description="x")
    assert refused.code == "InvalidIntegrationStateFault"
    warehouse.statuses.clear()
    refused = rds.refusal("DescribeIntegrations", IntegrationIdentifier=key)
    assert refused.code == "IntegrationNotFoundFault"


def test_tags_change_by_arn(rds, key):
    named = {"ResourceName": rds.context.arn("integration", key)}
    rds("AddTagsToResource", **named, Tags=[{"Key": "a", "Value": "1"}, *ALLOWED])
    rds("RemoveTagsFromResource", **named, TagKeys=["a"])
    assert rds("ListTagsForResource", **named)["TagList"] == ALLOWED


def test_each_change_of_status_is_one_event(rds, warehouse, key):
    progress = {}

    def codes():
        nonlocal progress
        events, progress = derive(progress, asyncio.run(observe(rds.context)).values(), 0.0)
        return [each.code.replace("-INTEGRATION-EVENT", "") for each in events]

    assert codes() == []
    for name, code in (
        ("ACTIVE", "REDSHIFT-0000"),
        ("NEEDS_ATTENTION", "BOREAL-0001"),
        ("SYNCING", "REDSHIFT-0003"),
        ("ACTIVE", "REDSHIFT-0013"),
    ):
        warehouse.statuses[key] = reported(name)
        assert (codes(), codes()) == ([code], [])
    warehouse.statuses.clear()
    rds("DeleteIntegration", IntegrationIdentifier=key)
    assert (codes(), codes()) == (["REDSHIFT-0001"], [])


def test_a_warehouse_that_is_down_reports_no_lag(rds, warehouse, key):
    def values():
        found = samples(key, asyncio.run(report(rds.context)), 0.0)
        return {each.name.removeprefix("Integration"): each.values.total for each in found}

    streams = [{"synced_tables": 2, "failed_tables": 1}, {"synced_tables": 3}]
    warehouse.statuses[key] = reported(lag_ms=1500, streams=streams)
    tables = {"NumTablesReplicated": 5, "NumTablesFailedReplication": 1}
    assert values() == {"State": 2, "Lag": 1.5, **tables}
    warehouse.down = True
    assert values() == {"State": 4}


def test_creating_needs_rights_on_the_source_and_on_the_target(aws, valid):
    anna = aws.user("anna", allow("rds:*"))
    assert not aws.allows("rds:CreateIntegration", anna, **valid)
    lake = allow("boreal:WriteIcebergTarget", "arn:aws:boreal:::iceberg//lake/*")
    aws.may("anna", allow("rds:*"), allow("redshift:*", valid["TargetArn"]), lake)
    assert aws.allows("rds:CreateIntegration", anna, **valid)

    def to(url):
        return valid | {"IntegrationName": "lake", "TargetArn": url}

    assert not aws.allows("rds:CreateIntegration", anna, **to("iceberg:///other/lake/a"))
    refused = aws.refusal("rds:CreateIntegration", anna, **to("iceberg:///lake/../other"))
    assert refused.code == "InvalidParameterValue"
    assert aws.allows("rds:CreateIntegration", anna, **to("iceberg:///lake/a?interval=5"))
    aws.may("anna", allow("*"), deny("*", valid["SourceArn"]))
    assert not aws.allows("rds:CreateIntegration", anna, **valid)


def test_no_spelling_of_an_integration_gets_past_a_deny(aws, key):
    arn = aws.rds.context.arn("integration", key)
    anna = aws.user("anna", allow("*"), deny("*", arn))
    for given in (key, key.upper(), arn, f"arn:aws:rds:elsewhere:1:db:{key}"):
        assert not aws.allows("rds:DeleteIntegration", anna, IntegrationIdentifier=given)
    assert not aws.allows("rds:ListTagsForResource", anna, ResourceName=arn)


@pytest.mark.parametrize("family", ["aurora-postgresql16", "aurora-mysql8.4"])
def test_a_group_takes_auroras_parameters_for_zero_etl(rds, family):
    chosen = {"aurora_enhanced_binlog": "1", "binlog_format": "ROW", "binlog_row_image": "full"}
    engine = "aurora-mysql"
    if "postgresql" in family:
        chosen, engine = {"aurora.enhanced_logical_replication": "1"}, "aurora-postgresql"
        rds.context.deployment.parameters["postgres"] = rds.context.deployment.parameters["mysql"]
    group = {"DBClusterParameterGroupName": "etl"}
    rds("CreateDBClusterParameterGroup", **group, DBParameterGroupFamily=family, Description="d")
    rds.create("shop", Engine=engine, **group)
    given = [{"ParameterName": name, "ParameterValue": value} for name, value in chosen.items()]
    rds("ModifyDBClusterParameterGroup", **group, Parameters=given)
    shown = rds("DescribeDBClusterParameters", **group, Source="user")["Parameters"]
    assert {each["ParameterName"]: each["ParameterValue"] for each in shown} == chosen
    assert rds.control.settings.get("shop", {}) == {
        name: value for name, value in chosen.items() if name != "binlog_row_image"
    }
    wrong = [given[-1] | {"ParameterValue": "half"}]
    refused = rds.refusal("ModifyDBClusterParameterGroup", **group, Parameters=wrong)
    assert "can only be" in refused.message


def test_a_source_needs_full_row_images_although_the_server_always_has_them():
    values = required_parameters.for_integration(MYSQL, {})
    for image, lacking in (("full", {}), ("minimal", {"binlog_row_image": "FULL"})):
        values["binlog_row_image"] = image
        required = required_parameters.for_integration(MYSQL, values)
        assert required_parameters.lacking(required, values) == lacking
