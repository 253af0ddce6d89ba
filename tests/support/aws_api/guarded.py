"""The guarded handlers of IAM, STS, RDS, Redshift and Secrets Manager, in memory."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from aws_api import sts
from aws_api.iam import authorization, principals
from aws_api.iam import service as iam
from aws_api.iam.directory import Directory
from aws_api.rds.service import handle
from aws_api.redshift import inbound
from aws_api.redshift.serverless import RedshiftServerless
from aws_api.secrets.service import SecretsManager
from aws_api.wire import responses
from aws_api.wire.errors import AwsError
from aws_api.wire.model import service
from aws_api.wire.signature import Caller
from tests.support.aws_api.policies import document
from tests.support.aws_api.serving import Handler


class Aws:
    """Calls are `aws("iam:GetUser", key, ...)`; without a key, the root user's."""

    def __init__(self, rds):
        self.rds = rds
        self.directory = Directory(rds.records, rds.context.clock)
        handlers = {
            **dict.fromkeys(authorization.SERVICES, Handler()),
            "iam": partial(iam.handle, self.directory),
            "sts": partial(sts.answer, self.directory),
            "rds": partial(handle, rds.context),
            "redshift": partial(inbound.handle, rds.context),
            "redshift-serverless": RedshiftServerless(rds.context),
            "secretsmanager": SecretsManager(rds.context),
        }
        self.handlers = authorization.guarded(rds.context, handlers)

    def __call__(self, call, key=None, /, **parameters):
        name, operation = call.split(":")
        caller = Caller(
            access_key=key["AccessKeyId"] if key else "root",
            region="",
            service=name,
            is_root=key is None,
            session_token=(key or {}).get("SessionToken", ""),
        )
        result = asyncio.run(self.handlers[name](operation, parameters, caller))
        responses.answer(service(name), operation, result, "id")  # it must fit the model
        return result

    def refusal(self, call, key=None, /, **parameters):
        with pytest.raises(AwsError) as refused:
            self(call, key, **parameters)
        return refused.value

    def allows(self, call, key=None, /, **parameters):
        try:
            self(call, key, **parameters)
        except AwsError as error:
            if "is not authorized to perform" in error.message:
                return False
            raise
        return True

    def user(self, name, *statements, **more):
        """Create a user with these permissions, and return its key."""
        self("iam:CreateUser", UserName=name, **more)
        if statements:
            self.may(name, *statements)
        return self("iam:CreateAccessKey", UserName=name)["AccessKey"]

    def may(self, name, *statements, kind="User"):
        holder = {f"{kind}Name": name}
        self(f"iam:Put{kind}Policy", **holder, PolicyName="p", PolicyDocument=document(*statements))

    def role(self, name, *trust, **more):
        """Create a role, and return its ARN."""
        trusting = {"AssumeRolePolicyDocument": document(*trust)}
        return self("iam:CreateRole", RoleName=name, **trusting, **more)["Role"]["Arn"]

    def assume(self, arn, key=None, **more):
        return self("sts:AssumeRole", key, RoleArn=arn, RoleSessionName="s1", **more)["Credentials"]

    def secret_of(self, key):
        return principals.secret_of(self.directory, key["AccessKeyId"], key.get("SessionToken", ""))


@pytest.fixture
def aws(rds):
    return Aws(rds)
