"""Monitoring and IAM logins of a cluster in containers, where the service sees no instance's files.

tests/e2e/monitoring checks each in depth, on local processes.
"""

from __future__ import annotations

import json
import time

import boto3

from tests.support.aws_api.policies import allow, document
from tests.support.aws_api.roles import trusting
from tests.support.waiting import until

_MAIN = {"DBClusterIdentifier": "main"}
_ENGINES = {
    "postgres": ("postgresql", ["log_min_duration_statement=500"], "pg_sleep"),
    "mysql": ("slowquery", ["slow_query_log=ON", "long_query_time=0.5"], "sleep"),
}


def check_monitoring(account, engine, boreal, query):
    """`boreal` runs a verb with --control, and `query` a statement at the writer endpoint."""
    export, settings, sleep = _ENGINES[engine]
    rds, logs = account.client("rds"), account.client("logs")
    boreal("settings", *settings)
    rds.modify_db_cluster(
        **_MAIN,
        EnablePerformanceInsights=True,
        MonitoringInterval=1,
        MonitoringRoleArn=account.client("iam").create_role(**trusting())["Role"]["Arn"],
        CloudwatchLogsExportConfiguration={"EnableLogTypes": [export]},
    )
    began_ms = round(time.time() * 1000)

    def logged(group, pattern=""):
        known = logs.describe_log_groups(logGroupNamePrefix=group)["logGroups"]
        asked = {"logGroupName": group, "filterPattern": pattern, "startTime": began_ms}
        return bool(known and logs.filter_log_events(**asked)["events"])

    def slow_statement_is_found():
        query(f"select {sleep}(2) as slow_one")
        top = json.loads(boreal("top", "--json"))["top"]
        ranked = any("slow_one" in each["label"] for each in top)
        return ranked and logged(f"/aws/rds/cluster/main/{export}", "slow_one")

    def write_ios():
        clusters = json.loads(boreal("cost", "--json", "--cluster=main"))["clusters"]
        return any(each["usage"]["write_ios"] for each in clusters)

    until(slow_statement_is_found, "the slow statement in the load and in the log")
    until(lambda: logged("RDSOSMetrics"), "Enhanced Monitoring")
    until(write_ios, "billed I/Os")


def token_of_a_new_user(account, role):
    """A token for the writer endpoint, signed by an IAM user that may log in only as `role`."""
    rds, iam = account.client("rds"), account.client("iam")
    main = rds.modify_db_cluster(**_MAIN, EnableIAMDatabaseAuthentication=True)["DBCluster"]
    arn = f"arn:aws:rds-db:*:*:dbuser:{main['DbClusterResourceId']}/{role}"
    iam.create_user(UserName=role)
    policy = document(allow("rds-db:connect", arn))
    iam.put_user_policy(UserName=role, PolicyName="connect", PolicyDocument=policy)
    key = iam.create_access_key(UserName=role)["AccessKey"]
    signer = boto3.client(
        "rds",
        endpoint_url=account.variables["AWS_ENDPOINT_URL"],
        region_name=account.variables["AWS_REGION"],
        aws_access_key_id=key["AccessKeyId"],
        aws_secret_access_key=key["SecretAccessKey"],
    )
    return signer.generate_db_auth_token(main["Endpoint"], main["Port"], role)
