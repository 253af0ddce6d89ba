"""Goal: the Redshift Data API behaves as AWS's does for boto3 and the `aws` command.

Method: a namespace of its own in the shared fleet, without an integration. The SQL itself is tested
in tests/unit/warehouse/query.
"""

from __future__ import annotations

import json
import math
import signal

import psutil
import pytest
from botocore.exceptions import ClientError

from tests.support.waiting import until

WORKGROUP = "data-api"
WHERE = {"WorkgroupName": WORKGROUP, "Database": "reports"}
ENDLESS = "select max(n % 7) from generate_series(1, 1000000000000000) g(n)"


@pytest.fixture(scope="module")
def data(account):
    serverless = account.client("redshift-serverless")
    serverless.create_namespace(namespaceName=WORKGROUP, dbName="reports")
    serverless.create_workgroup(workgroupName=WORKGROUP, namespaceName=WORKGROUP)
    yield account.client("redshift-data")
    serverless.delete_workgroup(workgroupName=WORKGROUP)
    serverless.delete_namespace(namespaceName=WORKGROUP)


def reached(data, statement_id, *statuses):
    def described():
        found = data.describe_statement(Id=statement_id)
        return found if found["Status"] in statuses else None

    return until(described, f"one of {statuses}")


def ended(data, submitted):
    return reached(data, submitted["Id"], "FINISHED", "FAILED", "ABORTED")


def run(data, sql, **options):
    return ended(data, data.execute_statement(**WHERE, Sql=sql, WaitTimeSeconds=30, **options))


def started(data):
    return reached(data, data.execute_statement(**WHERE, Sql=ENDLESS)["Id"], "STARTED")


def test_fields_are_typed_and_exact(data):
    done = run(
        data,
        "select true as b, 9223372036854775807, 0.1::float, 'NaN'::float, :text, null::int,"
        " 12345678901234567890.123456789, timestamptz '2024-01-02 03:04:05.000006+01',"
        " 'ab'::varbyte, array[1, 2]",
        Parameters=[{"name": "text", "value": "é'\n"}],
    )
    assert (done["Status"], done["HasResultSet"], done["ResultRows"]) == ("FINISHED", True, 1)
    result = data.get_statement_result(Id=done["Id"])
    (row,) = result["Records"]
    assert math.isnan(float(row.pop(3)["doubleValue"]))
    assert row == [
        {"booleanValue": True},
        {"longValue": 9223372036854775807},
        {"doubleValue": 0.1},
        {"stringValue": "é'\n"},
        {"isNull": True},
        {"stringValue": "12345678901234567890.123456789"},
        {"stringValue": "2024-01-02 02:04:05.000006+00"},
        {"blobValue": b"ab"},
        {"stringValue": "[1,2]"},
    ]
    decimal = result["ColumnMetadata"][6]
    assert (decimal["typeName"], decimal["precision"], decimal["scale"]) == ("numeric", 29, 9)


def test_results_come_in_pages_or_as_csv(data):
    done = run(data, "select n from generate_series(1, 6000) g(n) order by 1")
    pages = list(data.get_paginator("get_statement_result").paginate(Id=done["Id"]))
    assert len(pages) == 2
    assert [row[0]["longValue"] for x in pages for row in x["Records"]] == list(range(1, 6001))
    done = run(data, """select 'a,"b' as x, '' as y, null as z""", ResultFormat="CSV")
    (records,) = data.get_statement_result_v2(Id=done["Id"])["Records"]
    assert records["CSVRecords"] == 'x,y,z\r\n"a,""b","",\r\n'
    with pytest.raises(ClientError, match="Use GetStatementResultV2"):
        data.get_statement_result(Id=done["Id"])


@pytest.mark.parametrize(
    ("mode", "wrong", "statuses", "has_table"),
    [
        ("TRANSACTION", "select 1 / 0", ["FINISHED", "FAILED", "ABORTED"], False),
        ("TRANSACTION", "selec", ["ABORTED", "FAILED", "ABORTED"], False),
        ("AUTO_COMMIT", "select 1 / 0", ["FINISHED", "FAILED", "FINISHED"], True),
    ],
)
def test_a_batch_with_a_wrong_statement(data, mode, wrong, statuses, has_table):
    sqls = ["create table batch (a int)", wrong, "select 1"]
    done = ended(data, data.batch_execute_statement(**WHERE, Sqls=sqls, ExecutionMode=mode))
    assert done["Error"].startswith("Query #2 failed with ERROR: ")
    assert "StatementError" not in done["Error"]
    assert [each["Status"] for each in done["SubStatements"]] == statuses
    assert (run(data, "drop table batch")["Status"] == "FINISHED") == has_table


def test_a_client_token_runs_a_statement_once(data):
    first, second = (run(data, "create table once (a int)", ClientToken="t") for _ in range(2))
    assert (second["Id"], second["Status"]) == (first["Id"], "FINISHED")
    with pytest.raises(ClientError, match="other parameters"):
        run(data, "select 1", ClientToken="t")


def test_the_catalog_is_listed(data, account):
    sqls = [
        "create schema s",
        "create table s.a_b (id int not null, price numeric(9, 2))",
        "create view s.axb as select 1",
        "select count(*) from s.a_b",
    ]
    done = ended(data, data.batch_execute_statement(**WHERE, Sqls=sqls))
    assert data.get_statement_result(Id=f"{done['Id']}:4")["Records"] == [[{"longValue": 0}]]
    assert data.list_databases(**WHERE)["Databases"] == ["dev", "reports"]
    assert data.list_schemas(**WHERE)["Schemas"] == ["public", "s"]
    listed = account.aws(
        f"redshift-data list-tables --workgroup-name {WORKGROUP} --database reports"
        " --schema-pattern s --page-size 1"
    )
    assert [(x["name"], x["type"]) for x in listed["Tables"]] == [("a_b", "TABLE"), ("axb", "VIEW")]
    columns = data.describe_table(**WHERE, Schema="s", Table="a_b")["ColumnList"]
    assert [(x["name"], x["typeName"], x["nullable"]) for x in columns] == [
        ("id", "int4", 0),
        ("price", "numeric", 1),
    ]


def test_cancel(data):
    statement = started(data)
    assert data.cancel_statement(Id=statement["Id"])["Status"]
    assert ended(data, statement)["Status"] == "ABORTED"
    assert [x["Id"] for x in data.list_statements(Status="ABORTED")["Statements"]][:1] == [
        statement["Id"]
    ]
    with pytest.raises(ClientError, match="already in ABORTED"):
        data.cancel_statement(Id=statement["Id"])
    with pytest.raises(ClientError, match="does not have result"):
        data.get_statement_result(Id=statement["Id"])


def test_wrong_calls_say_why(data):
    for options, words in [
        ({"Sql": "select '" + "x" * 102400 + "'"}, "at most 100 KB"),
        ({"WorkgroupName": "nothing"}, "not found"),
        ({"SessionKeepAliveSeconds": 60}, "no sessions"),
    ]:
        with pytest.raises(ClientError, match=words):
            data.execute_statement(**WHERE | {"Sql": "select 1"} | options)
    with pytest.raises(ClientError, match='database "nothing" does not exist'):
        data.list_tables(WorkgroupName=WORKGROUP, Database="nothing")


def test_a_statement_belongs_to_its_caller(data, account):
    iam, name = account.client("iam"), "data-api-reader"
    allow = {"Effect": "Allow", "Action": "redshift-data:*", "Resource": "*"}
    iam.create_user(UserName=name)
    document = json.dumps({"Version": "2012-10-17", "Statement": [allow]})
    iam.put_user_policy(UserName=name, PolicyName="all", PolicyDocument=document)
    other = account.client("redshift-data", iam.create_access_key(UserName=name)["AccessKey"])
    with pytest.raises(ClientError, match="does not exist"):
        other.get_statement_result(Id=run(data, "select 1")["Id"])
    assert other.list_statements(Status="ALL")["Statements"] == []


@pytest.mark.expects("restart")
@pytest.mark.parametrize(
    "how", [signal.SIGKILL, pytest.param(signal.SIGTERM, marks=pytest.mark.long)]
)
def test_a_statement_that_the_warehouse_loses_fails_plainly(data, fleet, how):
    assert run(data, f"create table kept_{how} as select 1")["Status"] == "FINISHED"
    statement = started(data)
    psutil.Process(fleet.pid("warehouse")).send_signal(how)
    assert "the warehouse stopped" in ended(data, statement)["Error"]
    until(lambda: run(data, f"select * from kept_{how}")["ResultRows"] == 1, "the warehouse")
