"""Finds the password of the user `boreal` in a remote cluster.

A certificate does not give the fleet's password: it takes the password file, or a key that may read
the secret. After a rotation the clusters differ, because a clone keeps the password of its time and
a new database gets the first one. The server then decides among them.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from boreal.client.aws import AwsClient
from boreal.client.control import RemoteCluster, connect
from boreal.engines import MYSQL, POSTGRES
from boreal.errors import BadUsage, BorealError
from boreal.model.password_salt import salt_of
from boreal.names import FIRST, MASTER_USER
from boreal.operations.aws import environment
from boreal.rpc.generated.catalog_pb2 import CatalogEntry
from boreal.rpc.identity import AUTHORITY_FILE
from boreal.security.salted_password import salted
from boreal.system import user_text
from boreal.system.environment import own_conninfo
from boreal_cli.login import Login

_FILE_VARIABLE: Final = "BOREAL_PASSWORD_FILE"
_CONNECT_S: Final = 60
"""The timeout of a trial login, long enough for a paused cluster to resume."""


async def log_in(place: RemoteCluster, entry: CatalogEntry, address: tuple[str, int]) -> Login:
    """The login at one of a remote cluster's addresses. Raises BadUsage if no password is found."""
    spec, problem = entry.spec, "no secret holds it"
    own = (spec.name, spec.origin.source)
    try:
        stored = await asyncio.to_thread(_from_secrets, place, (*own, FIRST))
    except BorealError as error:
        stored, problem = {}, error.message
    passwords = [password for owner in own for password in stored.get(owner, ())]
    passwords += (salted(each, salt_of(spec)) for each in (*stored.get(FIRST, ()), *_from_file()))
    passwords += _from_file()  # the file has the fleet's password or this cluster's
    if entry.state.membership.foreign_password:
        async with connect(place) as control:
            foreign = await control.regions.master_password(spec.name)
        passwords.insert(0, salted(foreign, salt_of(spec)))
    logins = [
        Login(
            engine=spec.engine or POSTGRES,
            host=address[0],
            port=address[1],
            password=password,
            major=spec.major,
        )
        for password in dict.fromkeys(passwords)
    ]
    if not logins:
        raise BadUsage(
            f"the master password is not known: {problem}. With Docker Compose, run "
            "`. deploy/secrets/aws.env` first; on Kubernetes, use `kubectl exec -it deploy/aws -- "
            f"boreal`. Or name a file that holds it in ${_FILE_VARIABLE}"
        )
    for login in logins[:-1]:
        if not await asyncio.to_thread(_is_rejected, login):
            return login
    return logins[-1]


def _from_file() -> list[str]:
    """The password in the file that `_FILE_VARIABLE` names, as a list; empty without the file.

    The image sets the variable in every container, also in those that lack the file.
    """
    path = Path(os.environ.get(_FILE_VARIABLE, ""))
    return [user_text.read_password(path)] if path.is_file() else []


def _from_secrets(place: RemoteCluster, owners: Sequence[str]) -> dict[str, list[str]]:
    """The current and former master passwords in the Secrets Manager secrets of the clusters
    `owners`, by cluster.
    """
    variables = dict(environment(place))
    if place.identity:  # the shell may have the variables of another fleet
        if not variables.get("AWS_ENDPOINT_URL", "").startswith("https://"):
            raise BadUsage("$AWS_ENDPOINT_URL does not name this fleet's AWS API")
        variables["AWS_CA_BUNDLE"] = str(place.identity.directory / AUTHORITY_FILE)
    with closing(AwsClient(variables)) as aws:
        secrets = {
            cluster["DBClusterIdentifier"]: cluster["MasterUserSecret"]["SecretArn"]
            for cluster in aws.every_page("rds", "describe_db_clusters")["DBClusters"]
            if "MasterUserSecret" in cluster and cluster["MasterUsername"] == MASTER_USER
        }
        return {name: [*_versions(aws, arn)] for name, arn in secrets.items() if name in owners}


def _versions(aws: AwsClient, arn: str) -> Iterator[str]:
    """The passwords of a secret, the current one first."""
    listed = aws.call(
        "secretsmanager", "list_secret_version_ids", SecretId=arn, IncludeDeprecated=True
    )["Versions"]
    for version in sorted(listed, key=lambda each: "AWSCURRENT" not in each["VersionStages"]):
        stored = aws.call(
            "secretsmanager", "get_secret_value", SecretId=arn, VersionId=version["VersionId"]
        )
        with suppress(ValueError, KeyError, TypeError):  # users can store other values in it
            yield str(json.loads(stored["SecretString"])["password"])


def _is_rejected(login: Login) -> bool:
    """Whether the server rejects a login's password. The verb itself reports any other failure."""
    if login.engine == MYSQL:
        return _is_rejected_by_mysql(login)
    import psycopg

    try:
        psycopg.connect(own_conninfo(login.dsn, connect_timeout=_CONNECT_S)).close()
    except psycopg.OperationalError as error:
        return "password authentication failed" in str(error)  # libpq gives no SQLSTATE here
    return False


def _is_rejected_by_mysql(login: Login) -> bool:
    import pymysql
    from pymysql.constants import ER

    try:
        pymysql.connect(
            host=login.host,
            port=login.port,
            user=MASTER_USER,
            password=login.password.encode(),
            read_timeout=_CONNECT_S,
        ).close()
    except pymysql.Error as error:
        return bool(error.args[0] == ER.ACCESS_DENIED_ERROR)
    return False
