"""Goal: the Data API serves MySQL, and never reports or repeats a write that it is not sure of.

Method: the API's handler in this process, with short limits, in front of the shared cluster.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from aws_api.data.api import DataApi
from aws_api.data.limits import Limits
from aws_api.data.mysql.target import MysqlTarget
from aws_api.engines.interface import Login
from aws_api.wire.errors import AwsError
from tests.support import npm
from tests.support.aws_account import Account
from tests.support.aws_api.data_client import Clock, DataClient, parameter
from tests.support.waiting import until

ARN = "arn:aws:rds:us-west-2:111122223333:cluster:main"
TEXT = "it's \\ \" \0 :a 😀"
SLOW = "insert into t (n) select 1 from dual where sleep(100) = 0"
WAITING = "select id from information_schema.processlist where info like '{}%'"


@asynccontextmanager
async def client_of(cluster, **limits):
    url, clock = urlsplit(cluster.dsn), Clock()
    account = {"user": url.username, "password": url.password}
    login = Login(host=url.hostname, port=url.port, **account, authority=None)

    async def databases(_resource, _secret, database):
        return MysqlTarget(login=login, name=database or "boreal")

    api = DataApi(databases, limits=Limits(**limits), clock=clock)
    try:
        yield DataClient(api, clock)
    finally:
        await api.close()


@pytest.fixture
async def data(cluster):
    cluster.run("drop table if exists t", "create table t (id serial primary key, n int unique)")
    async with client_of(cluster, connections=2) as client:
        yield client


@pytest.fixture
def account(cluster):
    """With `secret`, the ARN of the master user's."""
    account = Account(cluster.boreal("aws-env"))
    secrets, url = account.client("secretsmanager"), urlsplit(cluster.dsn)
    value = json.dumps({"username": url.username, "password": url.password})
    account.secret = secrets.create_secret(Name="data", SecretString=value)["ARN"]
    yield account
    secrets.delete_secret(SecretId="data", ForceDeleteWithoutRecovery=True)


def numbers(cluster):
    return [n for (n,) in cluster.query("select n from t order by n")]


def sets(*values):
    return [[parameter("n", each)] for each in values]


async def running(cluster, statement):
    question = WAITING.format(statement)
    return (await asyncio.to_thread(until, lambda: cluster.query(question), statement))[0][0]


def test_boto3_gets_the_generated_key(cluster, account):
    cluster.run("drop table if exists t", "create table t (id serial primary key)")
    answer = account.client("rds-data").execute_statement(
        resourceArn=ARN, secretArn=account.secret, sql="insert into boreal.t values (7)"
    )
    assert (answer["numberOfRecordsUpdated"], answer["generatedFields"]) == (1, [{"longValue": 7}])


async def test_parameters_are_found_by_the_sessions_quotes(data):
    inside = {"transactionId": await data.begin()}
    assert await data.row(r'select "\":a", :a', parameter("a", 1), **inside) == ['":a', 1]
    await data.execute("set sql_mode = 'ANSI'", **inside)
    assert await data.row(r"""select :a "x\", '":a'""", parameter("a", 1), **inside) == [1, '":a']


@pytest.mark.parametrize("mode", ["", "NO_BACKSLASH_ESCAPES"])
async def test_values_come_back_as_they_went(data, mode):
    inside = {"transactionId": await data.begin()}
    await data.execute(f"set sql_mode = '{mode}'", **inside)
    for value in (TEXT, TEXT[:-1], "", b"\xff\0", b"", -(2**63), 0.1, 5e-324, None):
        assert await data.row("select :a", parameter("a", value), **inside) == [value]
    for hint, text in {"DECIMAL": "-1.50", "DATE": "2026-04-01", "TIME": "12:00:01.5"}.items():
        assert await data.row("select :a", parameter("a", text, hint), **inside) == [text]
    for text, exact in {"0E-8": "0.00000000", "-1.5e+30": "-15" + "0" * 29}.items():
        assert await data.row("select :a", parameter("a", text, "DECIMAL"), **inside) == [exact]
    assert "Incorrect DATE" in (await data.refusal("select :a", parameter("a", "x", "DATE")))[1]


async def test_types_and_metadata(data, cluster):
    cluster.run(
        "drop table t",
        "create table t (id serial, yes bool, bits bit(9), price decimal(7, 2), j json, v char(5))",
        "insert into t values (18446744073709551614, 1, 256, 1.5, '[1]', 'ü')",
        "alter table t add stars tinyint(1) unsigned default 3, add flag bit(1) default 1",
    )
    as_text = {"resultSetOptions": {"longReturnType": "STRING"}}
    row = await data.row("select * from t", **as_text)
    assert row == [str(2**64 - 2), True, b"\1\0", "1.50", "[1]", "ü", "3", True]
    assert (await data.refusal("select id from t"))[0] == "UnsupportedResultException"
    answer = await data.execute(
        "select id k, price, v from t", includeResultMetadata=True, **as_text
    )
    assert [
        (each["label"], each["typeName"], each["precision"], each["scale"], each["isAutoIncrement"])
        for each in answer["columnMetadata"]
    ] == [
        ("k", "BIGINT UNSIGNED", 20, 0, True),
        ("price", "DECIMAL", 7, 2, False),
        ("v", "CHAR", 5, 0, False),
    ]
    answer = await data.execute("select yes, v from t", formatRecordsAs="JSON")
    assert json.loads(answer["formattedRecords"]) == [{"yes": True, "v": "ü"}]


async def test_errors_and_oversize_results_leave_the_next_call_a_clean_session(data, cluster):
    assert (await data.refusal("select * from nothing"))[1].endswith("1146; SQLState: 42S02")
    assert "1064" in (await data.refusal("insert into t (n) values (1); select 1"))[1]
    assert "1049" in (await data.refusal("select 1", database="nowhere"))[1]
    wide = (
        "select repeat('x', 1000) from information_schema.columns a, information_schema.columns b"
    )
    assert "size limit" in (await data.refusal(wide))[1]
    await data.execute("create procedure two() begin select 1; select 2; end")
    assert await data.row("call two()") == [1]
    for change in ("set @v = 1", "use mysql", "set names latin1", "set autocommit = 0", "begin"):
        await data.execute(change)
        assert await data.row("select @v, database(), '😀', @@autocommit") == [
            None,
            "boreal",
            "😀",
            1,
        ]
    assert numbers(cluster) == []


async def test_a_batch_is_atomic_and_a_transaction_outlasts_ddl(data, cluster):
    insert = {"sql": "insert into t (n) values (:n)"}
    answer = await data.call("BatchExecuteStatement", **insert, parameterSets=sets(1, 2))
    assert [x["generatedFields"] for x in answer["updateResults"]] == [
        [{"longValue": n}] for n in (1, 2)
    ]
    with pytest.raises(AwsError, match="1062"):
        await data.call("BatchExecuteStatement", **insert, parameterSets=sets(3, 1))

    inside = {"transactionId": await data.begin()}
    await data.execute("alter table t comment 'changed'", **inside)
    await data.execute("insert into t (n) values (4)", **inside)
    with pytest.raises(AwsError, match="1062"):
        await data.call("BatchExecuteStatement", **insert, parameterSets=sets(5, 1), **inside)
    assert numbers(cluster) == [1, 2]
    assert "1050" in (await data.refusal("create table t (n int)", **inside))[1]
    answer = await data.call("CommitTransaction", **inside)
    assert (answer["transactionStatus"], numbers(cluster)) == ("Transaction Committed", [1, 2, 4])


async def test_the_victim_of_a_deadlock_commits_nothing_more(data, cluster):
    heavy, light = [{"transactionId": await data.begin()} for _ in range(2)]
    cluster.query("insert into t (n) values (2)")
    await data.execute("insert into t (n) values (1), (10), (11), (12)", **heavy)
    await data.execute("select n from t where n = 2 for update", **light)
    blocked = asyncio.create_task(data.execute("delete from t where n = 2", **heavy))
    await running(cluster, "delete from t")
    assert "1213" in (await data.refusal("insert into t (n) values (1)", **light))[1]
    await blocked

    assert "has ended" in (await data.refusal("insert into t (n) values (3)", **light))[1]
    answer = await data.call("CommitTransaction", **light)
    assert (answer["transactionStatus"], numbers(cluster)) == ("Rollback Complete", [2])


async def test_a_lost_connection_and_a_timeout_get_a_status_that_no_sdk_retries(data, cluster):
    lost = asyncio.create_task(data.refusal(SLOW))
    cluster.query(f"kill {await running(cluster, 'insert into t')}")
    assert (await lost)[0] == "DatabaseErrorException"
    async with client_of(cluster, statement_s=0.5) as hasty:
        code, _ = await hasty.refusal(SLOW)
    assert code == "StatementTimeoutException"
    until(lambda: not cluster.query(WAITING.format("insert into t")), "the statement's end")
    assert numbers(cluster) == []


@pytest.mark.long
def test_data_api_client_runs_queries_and_transactions(cluster, account, tmp_path):
    programs = npm.installed(Path(__file__).with_name("data_api_client"), tmp_path)
    cluster.run("drop table if exists pets")
    npm.run(["node", "pets.mjs", ARN, account.secret], programs, account.variables)
    assert cluster.query("select name from pets order by id") == [("Rex",), ("Tom",), ("Kit",)]
