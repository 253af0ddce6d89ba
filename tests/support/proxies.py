"""RDS proxies and IAM roles, made with boto3 as an application's deployment would."""

from __future__ import annotations

import json
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

from tests.support.aws_account import Account
from tests.support.waiting import until

SUBNETS = ["subnet-a", "subnet-b"]


def allowing(action, **more):
    statement = {"Effect": "Allow", "Action": action, **more}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


@contextmanager
def service_role(account, name, action, resource="*"):
    """Yields the ARN of a role that RDS may assume. Its one policy is called `own`."""
    iam = account.client("iam")
    trust = allowing("sts:AssumeRole", Principal={"Service": "rds.amazonaws.com"})
    arn = iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    policy = {"RoleName": name, "PolicyName": "own"}
    iam.put_role_policy(**policy, PolicyDocument=allowing(action, Resource=resource))
    try:
        yield arn
    finally:
        iam.delete_role_policy(**policy)
        iam.delete_role(RoleName=name)


@dataclass
class Proxy:
    """Its role and its secrets are named after it."""

    account: Account
    name: str
    host: str = ""
    id: str = ""
    auth: list = field(default_factory=list)

    def __post_init__(self):
        self.rds = self.account.client("rds")

    def modify(self, **options):
        self.rds.modify_db_proxy(DBProxyName=self.name, **options)

    def set_pool(self, **config):
        self.rds.modify_db_proxy_target_group(
            DBProxyName=self.name, TargetGroupName="default", ConnectionPoolConfig=config
        )

    def reset(self):
        """Restore the options, and let the pool have about one connection."""
        self.modify(
            Auth=self.auth, RequireTLS=False, IdleClientTimeout=1800, DefaultAuthScheme="NONE"
        )
        self.set_pool(
            MaxConnectionsPercent=1,
            MaxIdleConnectionsPercent=1,
            ConnectionBorrowTimeout=120,
            InitQuery="",
            SessionPinningFilters=["NONE"],
        )

    def health(self):
        """That of the writer."""
        targets = self.rds.describe_db_proxy_targets(DBProxyName=self.name)["Targets"]
        return next((x["TargetHealth"] for x in targets if x.get("Role") == "READ_WRITE"), {})

    def await_health(self, state):
        until(lambda: self.health().get("State") == state, f"the target to be {state}")

    def await_log(self, text):
        """The first line of its log group that has the text."""
        logs = self.account.client("logs")

        def found():
            group = f"/aws/rds/proxy/{self.name}"
            if not logs.describe_log_groups(logGroupNamePrefix=group)["logGroups"]:
                return None
            pages = logs.get_paginator("filter_log_events").paginate(logGroupName=group)
            lines = (each["message"] for page in pages for each in page["events"])
            return next((each for each in lines if text in each), None)

        return until(found, f"{text!r} in the proxy's log")

    def add_reader_endpoint(self):
        made = self.rds.create_db_proxy_endpoint(
            DBProxyName=self.name,
            DBProxyEndpointName=f"{self.name}-readers",
            VpcSubnetIds=SUBNETS,
            TargetRole="READ_ONLY",
        )
        return made["DBProxyEndpoint"]["Endpoint"]


@contextmanager
def running_proxy(account, family, logins, name="pool", target="main"):
    """An available proxy. `logins` has the password of each user."""
    proxy, secrets = Proxy(account, name), account.client("secretsmanager")
    with ExitStack() as stack:
        role = stack.enter_context(service_role(account, name, "secretsmanager:GetSecretValue"))
        for user, password in logins.items():
            value = json.dumps({"username": user, "password": password})
            arn = secrets.create_secret(Name=f"{name}-{user}", SecretString=value)["ARN"]
            stack.callback(secrets.delete_secret, SecretId=arn, ForceDeleteWithoutRecovery=True)
            proxy.auth.append({"SecretArn": arn})
        made = proxy.rds.create_db_proxy(
            DBProxyName=name,
            EngineFamily=family,
            Auth=proxy.auth,
            RoleArn=role,
            VpcSubnetIds=SUBNETS,
        )["DBProxy"]
        stack.callback(proxy.rds.delete_db_proxy, DBProxyName=name)
        proxy.host, proxy.id = made["Endpoint"], made["DBProxyArn"].rpartition(":")[2]
        proxy.rds.register_db_proxy_targets(DBProxyName=name, DBClusterIdentifiers=[target])
        proxy.await_health("AVAILABLE")
        yield proxy
