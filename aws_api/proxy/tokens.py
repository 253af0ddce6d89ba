"""IAM authentication at a proxy, and from a proxy to its database."""

from __future__ import annotations

import secrets
from typing import Final

from botocore.auth import SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from aws_api.iam import logins, principals, sessions
from aws_api.proxy.model import DbProxy, endpoints_of, group_of
from aws_api.rds.context import RdsContext
from boreal.errors import Refused

_LIFETIME_S: Final = 900


def check(context: RdsContext, proxy: DbProxy, user: str, token: str) -> None:
    """Raise InvalidToken unless an IAM token lets a client log in to the proxy as `user`.

    Policies name the proxy's id as the resource.
    """
    ports = {proxy.engine.port, context.deployment.first_placement.port}
    addresses = {
        f"{each.host}:{port}"
        for each in endpoints_of(context.records, proxy)
        for port in (*ports, each.listen_port)
    }
    if principal := logins.signer_of(context, token, user, addresses):
        logins.authorize(context, principal, proxy.name, user)
    cluster = group_of(context.records, proxy).cluster(context.watched) if context.watched else None
    if cluster and (faults := context.deployment.credential_faults(cluster.spec.name)):
        faults.admit_token(token)


def issue(context: RdsContext, proxy: DbProxy, user: str) -> str:
    """Make an IAM token, signed by the proxy's role, for logging in to its target as `user`.

    Raises Refused if the target would refuse it.
    """
    directory = context.identities()
    role = principals.of_service_role(
        directory, proxy.options["RoleArn"], context.arn("db-proxy", proxy.name)
    )
    cluster = group_of(context.records, proxy).cluster(context.watched) if context.watched else None
    if cluster is None or role.identity is None:
        raise Refused("The proxy has no target.")
    logins.require_enabled(cluster)
    logins.authorize(context, role, cluster.resource_id, user)
    session = sessions.Session(
        role=role.identity.name,
        role_id=role.identity.id,
        name=proxy.name,
        expires_at=int(context.clock()) + _LIFETIME_S,
        nonce=secrets.token_hex(8),
    )
    key, placement = (
        sessions.issue(principals.signing_key(directory), session),
        cluster.state.placement,
    )
    request = AWSRequest(
        "GET",
        f"https://{placement.writer_host}:{placement.port}/",
        params={"Action": "connect", "DBUser": user},
    )
    credentials = Credentials(key.access_key, key.secret, key.token)
    SigV4QueryAuth(credentials, "rds-db", context.region, _LIFETIME_S).add_auth(request)
    return str(request.prepare().url).removeprefix("https://")
