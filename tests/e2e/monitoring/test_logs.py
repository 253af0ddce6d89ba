"""Goal: what a server logs reaches `aws logs`, and Enhanced Monitoring is measured.

Method: real clusters of both engines, boto3 and the AWS CLI. test_failover.py checks that each
event arrives exactly once.
"""

from __future__ import annotations

import asyncio
import csv
import io
import json
import re
import time
from contextlib import closing
from urllib.parse import urlsplit

import psutil
import psycopg
import pytest

from aws_api import engines
from aws_api.engines.interface import Login, MasterUser
from tests.e2e.monitoring.database import MYSQL_IS_LONG
from tests.e2e.monitoring.exported_logs import (
    EXPORTS,
    SLOW,
    await_logging,
    group,
    search,
    slow_statement,
)
from tests.e2e.monitoring.samples import sees_clients, streamed
from tests.e2e.roles import await_new_life
from tests.support import incidents
from tests.support.log_files import downloaded
from tests.support.waiting import until

EVERYTHING = {
    "postgres": {"log_statement": "all", "log_min_duration_statement": "0"},
    "mysql": {"general_log": "1", "slow_query_log": "1", "long_query_time": "0"},
}


@pytest.fixture(scope="module")
def logs(account):
    return account.client("logs")


@pytest.fixture
def configure(database):
    """Export all logs. The function changes settings until the test ends."""
    enabled = {"EnableLogTypes": EXPORTS[database.engine]}
    database.modify(CloudwatchLogsExportConfiguration=enabled)
    changed = []

    def change(by_engine):
        settings = by_engine[database.engine]
        changed.extend(f"--reset={name}" for name in settings)
        database.cluster.boreal("settings", *(f"{name}={x}" for name, x in settings.items()))

    yield change
    if changed:
        database.cluster.boreal("settings", *changed)


def fast_statement(database):
    """Run one, and return its mark; None if a busy machine has made it slow."""
    mark = f"a-fast-one-{time.time_ns()}"
    with database.cluster.connect() as session, session.cursor() as cursor:
        began = time.monotonic()
        cursor.execute(f"select '{mark}'")
        cursor.execute("select 1")  # MySQL times a statement after it has answered
        return mark if time.monotonic() - began < 0.1 else None


@pytest.mark.parametrize("database", MYSQL_IS_LONG, indirect=True)
def test_a_slow_statement_is_one_event(database, configure, logs, account):
    configure(SLOW)
    await_logging(database, logs, "a-first-one")
    fast = until(lambda: fast_statement(database), "a statement below the threshold")
    statement = slow_statement(database, "a-slow-one")
    (event,) = until(lambda: search(logs, group(database), '"a-slow-one"'), "its export")
    assert abs(event["timestamp"] / 1000 - time.time()) < 120
    assert not search(logs, group(database), f'"{fast}"')
    instance = database.writer()["DBInstanceIdentifier"]
    if database.engine == "postgres":
        assert event["logStreamName"] == f"{instance}.0"
        prefix = r"[-\d]{10} [:\d]{8} UTC:[.\d]+\(\d+\):boreal@postgres:\[\d+\]:"
        assert re.match(prefix + r"LOG:  duration: [.\d]+ ms  ", event["message"])
        assert event["message"].endswith(statement.replace("\n", "\n\t"))
        assert event["message"] in downloaded(database.rds, instance, "error/postgresql.log.2")
    else:
        assert event["logStreamName"] == instance
        assert re.match(r"# Time: .*\n# User@Host: boreal.*\n# Query_time: ", event["message"])
        assert event["message"].endswith(f"{statement};")
        assert f"{statement};\n" in downloaded(database.rds, instance, "slowquery/mysql-slowquery")
    names = f"--log-group-name {group(database)} --log-stream-name {event['logStreamName']}"
    messages = [each["message"] for each in account.aws(f"logs get-log-events {names}")["events"]]
    # The server may have logged something of its own since, such as a checkpoint.
    assert [each for each in messages if "sleep(" in each][-1] == event["message"]


@pytest.mark.expects("restart", "failover")
@pytest.mark.parametrize("database", MYSQL_IS_LONG, indirect=True)
@pytest.mark.long
def test_a_crash_is_in_the_log_and_sampling_continues(database, configure, logs):
    cluster, writer = database.cluster, database.cluster.writer_name()
    former = cluster.instance_status(writer)
    with streamed(cluster, writer) as samples:
        if database.engine == "postgres":
            with closing(cluster.connect()) as session:
                psutil.Process(session.info.backend_pid).kill()
            name, words = group(database), "terminated by signal 9"
        else:
            name, words = group(database, "error"), "got signal 11"
            incidents.expect("panic", matching=words)
            psutil.Process(former.postgres_pid).send_signal(11)
        until(lambda: search(logs, name, f'"{words}"'), "the crash to be exported")
        until(lambda: words in cluster.boreal("logs", writer, "--lines=2000"), "standard error")
        await_new_life(cluster, writer, former.incarnation)
        sees_clients(database, samples, writer)
    cluster.query("select 1")


def test_boreal_logs_no_password_and_none_of_its_polling(database, configure, logs):
    configure(EVERYTHING)
    began_ms = int(time.time()) * 1000
    until(
        lambda: database.cluster.query("select 'all'") and search(logs, group(database), "'all'"),
        "every statement to be logged",
    )
    password = database.cluster.config.fleet.master_password
    url = urlsplit(database.cluster.dsn)
    login = Login(
        host=url.hostname, port=url.port, user="boreal", password=password, authority=None
    )
    same = MasterUser(name="boreal", password=password, database="", needs_database=False)
    asyncio.run(engines.in_catalog(database.engine).apply_master_user(login, same))
    changed = "log_statement = none" if database.engine == "postgres" else "IDENTIFIED BY <secret>"
    for log_type in set(EXPORTS[database.engine]) - {"error"}:
        name = group(database, log_type)
        until(lambda name=name: search(logs, name, f'"{changed}"'), "the change of the password")
        await_logging(database, logs, f"after-{log_type}")
        text = "\n".join(each["message"] for each in search(logs, name, startTime=began_ms))
        for hidden in (password, "SCRAM-SHA-256$", "boreal_admin@postgres", "boreal_admin["):
            assert hidden not in text


def test_a_name_or_a_statement_cannot_forge_an_event(postgres, logs):
    postgres.modify(CloudwatchLogsExportConfiguration={"EnableLogTypes": ["postgresql"]})
    forged = "\n2030-01-01 00:00:00 UTC::@:[1]:LOG:  forged"
    with pytest.raises(psycopg.OperationalError):
        postgres.cluster.connect(user=f"x{forged}")
    with postgres.cluster.connect() as session, pytest.raises(psycopg.errors.SyntaxError):
        session.execute(f"the-last{forged}")
    until(lambda: search(logs, group(postgres), '"the-last"'), "the failed statement")
    events = [each["message"] for each in search(logs, group(postgres), "forged")]
    assert any("FATAL" in each for each in events)
    assert not any(each.startswith("2030") for each in events)


@pytest.mark.parametrize("database", ["postgres"], indirect=True)
def test_postgresql_also_logs_as_csv_and_with_auroras_long_prefix(database, configure):
    prefix = "%m:%r:%u@%d:[%p]:%l:%e:%s:%v:%x:%c:%q%a:"
    configure({"postgres": {"log_destination": "csvlog", "log_line_prefix": prefix}})
    until(lambda: database.cluster.query("show log_line_prefix") == [(prefix,)], "the settings")
    statement = 'select "a,\nb"'
    with (
        database.cluster.connect(application_name="app") as session,
        pytest.raises(psycopg.errors.UndefinedColumn),
    ):
        session.execute(statement)
    instance = database.writer()["DBInstanceIdentifier"]
    rows = list(csv.reader(io.StringIO(downloaded(database.rds, instance, ".csv"))))
    assert {len(each) for each in rows} == {26}
    (row,) = (each for each in rows if each[19] == statement)
    at, user, name, pid, client, session_id, number, tag, began, virtual, xid = row[:11]
    assert (tag, *row[11:14]) == ("SELECT", "ERROR", "42703", 'column "a,\nb" does not exist')
    assert (row[20], *row[22:24]) == ("8", "app", "client backend")
    head = f"{at}:{client.replace(':', '(')}):{user}@{name}:[{pid}]:{number}:42703"
    line = f"\n{head}:{began}:{virtual}:{xid}:{session_id}:app:ERROR:  column"
    assert line in "\n" + downloaded(database.rds, instance)


@pytest.mark.parametrize("database", MYSQL_IS_LONG, indirect=True)
def test_enhanced_monitoring_follows_the_load(database, logs, monitoring_role):
    database.modify(MonitoringInterval=1, MonitoringRoleArn=monitoring_role)
    writer = database.writer()
    stream = {"logStreamNames": [writer["DbiResourceId"]], "startTime": int(time.time() * 1000)}
    work = {
        "postgres": "select count(*) from generate_series(1, 2000) a, generate_series(1, 2000) b",
        "mysql": "select benchmark(2000000, md5('x'))",
    }

    def busy_sample():
        database.cluster.query(work[database.engine])
        return search(logs, "RDSOSMetrics", "{ $.processList[0].cpuUsedPc > 0.5 }", **stream)

    sample = json.loads(until(busy_sample, "a sample with load")[0]["message"])
    assert sample["instanceID"] == writer["DBInstanceIdentifier"]
    cpu, memory, first = sample["cpuUtilization"], sample["memory"], sample["processList"][0]
    assert cpu["total"] >= first["cpuUsedPc"] - 0.1
    assert cpu["user"] + cpu["system"] + cpu["idle"] == pytest.approx(100)
    assert 50 << 10 < memory["total"] - memory["free"] < 4 << 20
    assert first["name"].startswith(("postgres", "mysqld"))
    (found,) = logs.describe_log_groups(logGroupNamePrefix="RDSOS")["logGroups"]
    assert found["retentionInDays"] == 30
