"""Rotates a local cluster's password, or expires its IAM tokens, and has clients log in again.

Open sessions outlast both events, on Aurora too. An application therefore breaks only when it next
connects, which may be days later. These operations end the sessions to show that at once.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, suppress
from typing import Final

import psycopg
import pymysql
from pymysql.constants import ER

from boreal.client.aws import AwsClient
from boreal.client.control import connect
from boreal.client.mysql_connection import MysqlConnection
from boreal.engines import MYSQL
from boreal.errors import BadUsage, Failed
from boreal.local import cluster, proxy_list
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses
from boreal.model.identifiers import identifier_of
from boreal.names import FIRST, HOST, MASTER_USER
from boreal.operations import aws
from boreal.system.credential_faults import CredentialEvent, CredentialFaults
from boreal.system.environment import own_conninfo

_TIMEOUT_S: Final = 30
_POLL_S: Final = 0.05
# A role's creator is a `member` too, and `boreal` inherits from the master user, but neither logs
# in by IAM for that reason.
_END_POSTGRES_SESSIONS: Final = """
    select pg_terminate_backend(pid) from pg_stat_activity join pg_roles on oid = usesysid
    where backend_type = 'client backend' and pid <> pg_backend_pid() and not rolsuper
        and case when %(user)s <> '' then rolname = %(user)s
            else rolname <> current_user and pg_has_role(oid, 'rds_iam', 'usage, set') end"""
_MYSQL_SESSIONS: Final = """
    select id from information_schema.processlist
    where id <> connection_id() and if(%(user)s = '', user in (
        select user from mysql.user where plugin = 'AWSAuthenticationPlugin'), user = %(user)s)"""


def rotate_secret(
    config: ClusterConfig, gap_s: float, on_begin: Callable[[], None] = lambda: None
) -> None:
    """Rotate the managed secret of a cluster's master user, and end that user's sessions.

    The database has the new password for `gap_s` before the secret does. The sessions end at the
    start of that time, and again after it, because a proxy accepts the former password until then.
    `on_begin` is called once the database has the new password.

    Raises BadUsage if the cluster has no managed secret, and BorealError if the rotation fails.
    """
    faults = CredentialFaults.of_cluster(config.data_dir)
    variables = aws.environment(cluster.load(config.fleet.directory))
    with closing(AwsClient(variables)) as client, ThreadPoolExecutor(1) as pool:
        user, secret = _managed_secret(client, config)
        before = client.call("secretsmanager", "describe_secret", SecretId=secret)
        with faults.delaying_rotation():
            began = time.time()
            rotation = pool.submit(client.call, "secretsmanager", "rotate_secret", SecretId=secret)
            while not rotation.done() and CredentialEvent.PASSWORD_SET not in faults.events(began):
                wait([rotation], _POLL_S)
            if not rotation.done():
                on_begin()
                _end_sessions(config, user)
                time.sleep(gap_s)
        rotation.result()
        if not before.get("RotationEnabled"):  # a rotation turns the schedule on
            client.call("secretsmanager", "cancel_rotate_secret", SecretId=secret)
    _end_sessions(config, user)


@contextmanager
def expired_tokens(
    config: ClusterConfig, on_begin: Callable[[], None] = lambda: None
) -> Iterator[None]:
    """End the sessions of a cluster's IAM users, and refuse the tokens that were made so far until
    the context exits. `on_begin` is called at the start of that time. Raises BorealError.
    """
    with CredentialFaults.of_cluster(config.data_dir).expiring_tokens():
        on_begin()
        _end_sessions(config)
        yield


def _managed_secret(client: AwsClient, config: ClusterConfig) -> tuple[str, str]:
    """Return a cluster's master user, and the ARN of its managed secret. Raises BadUsage."""

    async def identifier() -> str:
        async with connect(config) as control:
            return identifier_of((await control.catalog.get(config.name)).spec)

    name = asyncio.run(identifier())
    (found,) = client.call("rds", "describe_db_clusters", DBClusterIdentifier=name)["DBClusters"]
    if "MasterUserSecret" not in found:
        raise BadUsage(
            f"the cluster {name} has no managed secret; use one that was created with "
            "`aws rds create-db-cluster --manage-master-user-password`"
        )
    return found["MasterUsername"], found["MasterUserSecret"]["SecretArn"]


def _end_sessions(config: ClusterConfig, user: str = "") -> None:
    """End the sessions of `user`, or else of all IAM users, and those of the cluster's proxies.

    Raises Failed.
    """
    end = _end_mysql_sessions if config.engine == MYSQL else _end_postgres_sessions
    for name in config.instance_names:
        try:
            end(config, name, user)
        except (psycopg.Error, pymysql.Error) as error:
            raise Failed(f"the sessions on {name} cannot be ended: {error}") from error
    processes = LocalProcesses(config.fleet.directory)
    for proxy in proxy_list.read(config.fleet.directory).proxies:
        if proxy.cluster == (config.name or FIRST):
            with suppress(BadUsage):  # it does not run, so it has no sessions
                processes.send(proxy.id, signal.SIGUSR1)


def _end_postgres_sessions(config: ClusterConfig, instance: str, user: str) -> None:
    dsn = own_conninfo(config.instance_dsn(instance), connect_timeout=_TIMEOUT_S)
    with psycopg.connect(dsn, autocommit=True) as session:
        session.execute(_END_POSTGRES_SESSIONS, {"user": user})


def _end_mysql_sessions(config: ClusterConfig, instance: str, user: str) -> None:
    with (
        MysqlConnection(
            host=HOST,
            port=config.instance(instance).postgres_port,
            user=MASTER_USER,
            password=config.password,
            connect_timeout=_TIMEOUT_S,
            read_timeout=_TIMEOUT_S,
        ) as session,
        session.cursor() as cursor,
    ):
        cursor.execute(_MYSQL_SESSIONS, {"user": user})
        for (thread,) in cursor.fetchall():
            try:
                cursor.execute("call mysql.rds_kill(%s)", (thread,))
            except pymysql.Error as error:
                if error.args[0] != ER.NO_SUCH_THREAD:
                    raise
