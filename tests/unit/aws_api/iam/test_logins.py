"""Goal: the service accepts a login only for one of the cluster's addresses, and while the session
lasts. tests/e2e/monitoring/test_iam.py has the policies, on real servers.

Method: tokens that botocore signs, as an agent without `--known-as` or with it passes them on.
"""

from __future__ import annotations

import time

import pytest

from aws_api.iam import logins
from boreal.errors import InvalidToken
from boreal.rpc.generated.logins_pb2 import LoginAttempt
from tests.support.aws_api.policies import allow, trust
from tests.unit.shared.test_iam_token import KEY, SECRET, made


def test_address_and_session_are_checked(aws):
    rds = aws.rds
    rds.now = time.time() - 600
    rds.create("app", EnableIAMDatabaseAuthentication=True)
    placement = rds.catalog.entries["app"].state.placement
    placement.writer_host, placement.port = "app-rw.boreal.svc", 5432
    rds.reconcile()
    key = aws.assume(aws.role("r", trust("*")), DurationSeconds=900)
    aws.may("r", allow("rds-db:connect"), kind="Role")
    signer = {"key": key["AccessKeyId"], "secret": key["SecretAccessKey"]}
    own, other = (
        made(host, 5432, **signer, session_token=key["SessionToken"])
        for host in ("app-rw.boreal.svc", "other")
    )

    def check(token, *known_as):
        attempt = LoginAttempt(role="jane", token=token, addresses=known_as)
        logins.check(rds.context, rds.context.watched.cluster("app"), attempt)

    rds.now += 600
    check(own)
    check(other, "other:5432")
    with pytest.raises(InvalidToken, match="it is for other:5432"):
        check(other)
    name = "app.cluster-boreal.us-west-2.rds.amazonaws.com"
    by_name = made(name, 1, **signer, session_token=key["SessionToken"])
    check(by_name, name)
    with pytest.raises(InvalidToken, match="is not known"):
        check(by_name, name.replace("app", "other"))
    rds.now += 300
    with pytest.raises(InvalidToken, match="is expired"):
        check(own)


def test_a_linked_fleets_root_key_needs_iam_authentication_too(rds):
    rds.now, rds.context.own_secret_of = time.time(), {KEY: SECRET}.get

    def check():
        rds.reconcile()
        attempt = LoginAttempt(role="jane", token=made("db", 1), addresses=["db:1"])
        logins.check(rds.context, rds.context.watched.cluster("main"), attempt)

    with pytest.raises(InvalidToken, match="--enable-iam-database-authentication"):
        check()
    state = rds.catalog.entries["main"].state
    state.like_aurora = False
    check()
    state.like_aurora = True
    rds("ModifyDBCluster", DBClusterIdentifier="main", EnableIAMDatabaseAuthentication=True)
    check()
