"""Decides the database logins of IAM users and assumed roles, as the agents pass them on."""

from __future__ import annotations

from collections.abc import Collection
from datetime import UTC, datetime
from functools import partial
from typing import Final, NoReturn

from grpc import aio

from aws_api import names
from aws_api.agents import for_each_agent
from aws_api.iam import principals
from aws_api.iam.principals import Principal
from aws_api.rds.context import RdsContext
from aws_api.rds.options import IAM_AUTHENTICATION
from aws_api.rds.resources import Cluster, Instance
from aws_api.refusals import log_allowed
from aws_api.refusals.access import TOKEN_WHILE_DISABLED
from boreal.errors import InvalidToken
from boreal.model.endpoint_addresses import endpoint_addresses
from boreal.rpc.generated.logins_pb2 import LoginAttempt, LoginDecision, StreamLoginsRequest
from boreal.rpc.generated.logins_pb2_grpc import LoginsStub
from boreal.security import iam_token

_DECIDE_S: Final = 5.0


async def serve(context: RdsContext) -> NoReturn:
    """Decide the IAM logins of every live instance, until cancelled.

    An instance without IAM authentication is served too, so that it can log that as the reason.
    """
    await for_each_agent(context, "deciding IAM logins", lambda _: True, partial(_serve, context))


async def _serve(context: RdsContext, instance: Instance, channel: aio.Channel) -> None:
    stub = LoginsStub(channel)
    attempts = stub.StreamLogins(StreamLoginsRequest())
    try:
        async for attempt in attempts:
            try:
                check(context, _cluster(context, instance, attempt), attempt)
                decision = LoginDecision(id=attempt.id, allowed=True)
            except InvalidToken as error:
                decision = LoginDecision(id=attempt.id, reason=error.message)
            await stub.DecideLogin(decision, timeout=_DECIDE_S)
    finally:
        attempts.cancel()


def _cluster(context: RdsContext, instance: Instance, attempt: LoginAttempt) -> Cluster:
    """The instance's cluster in the cached catalog: a login does not wait for the control plane."""
    found = context.watched.entries.get(attempt.cluster) if context.watched else None
    if not isinstance(found, Cluster) or found.resource_id != instance.cluster.resource_id:
        raise InvalidToken("the AWS service does not know this instance")
    return found


def check(context: RdsContext, cluster: Cluster, attempt: LoginAttempt) -> None:
    """Raise InvalidToken, with the reason, unless the login is allowed."""
    addresses = {*attempt.addresses, *endpoint_addresses(cluster.spec, cluster.state.placement)}
    if principal := signer_of(context, attempt.token, attempt.role, addresses):
        require_enabled(cluster)
        authorize(context, principal, cluster.resource_id, attempt.role)
    elif cluster.state.like_aurora:
        require_enabled(cluster)
    elif not cluster.options[IAM_AUTHENTICATION]:
        log_allowed(TOKEN_WHILE_DISABLED.what)


def signer_of(
    context: RdsContext, token: str, role: str, addresses: Collection[str]
) -> Principal | None:
    """Validate a login token, and return the principal who signed it; None for the root user.

    Raises InvalidToken.
    """
    directory = context.identities()
    access_key, session_token = iam_token.credentials_of(token)
    root_secret = context.root_secret_of(access_key)
    iam_token.check(
        token,
        role,
        addresses,
        lambda key: root_secret or principals.secret_of(directory, key, session_token),
        datetime.fromtimestamp(context.clock(), UTC),
    )
    return None if root_secret else principals.of_key(directory, access_key, session_token)


def require_enabled(cluster: Cluster) -> None:
    """Raise InvalidToken unless the cluster has IAM authentication enabled."""
    if not cluster.options[IAM_AUTHENTICATION]:
        raise InvalidToken(iam_token.DISABLED)


def authorize(context: RdsContext, principal: Principal, resource_id: str, role: str) -> None:
    """Raise InvalidToken unless the principal has `rds-db:connect` for a cluster or a proxy."""
    user = names.arn(context.region, "dbuser", f"{resource_id}/{role}", "rds-db")
    if refusal := principal.refusal("rds-db:connect", user):
        raise InvalidToken(refusal)
