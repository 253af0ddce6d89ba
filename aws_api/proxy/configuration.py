"""Builds the configuration of a proxy's process from its records, secrets and target."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from aws_api.iam import principals
from aws_api.proxy.model import READ_ONLY, DbProxy, endpoints_of, group_of
from aws_api.rds.context import RdsContext
from aws_api.rds.resources import DELETING, STOPPED, Cluster
from aws_api.records import Secret
from aws_api.secrets import store
from aws_api.wire.errors import AwsError
from boreal.engines import POSTGRES
from boreal.engines.differences.model import OPT_OUT
from boreal.errors import Refused
from boreal.model.identifiers import find_instance, identifier_of
from boreal.model.proxy_runtime import ProxySummary
from boreal.names import DATABASE
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.proxy_pb2 import ProxyConfig, ProxyListener, ProxyLogin, ProxyTarget
from boreal.system.advice import Selection

_NO_TARGET: Final = (
    "Database proxy has no target; register one with `aws rds register-db-proxy-targets`."
)
_NO_READERS: Final = "Target group doesn't have any associated read-only instances."


def configuration(context: RdsContext, proxy: DbProxy) -> tuple[ProxyConfig, list[str]]:
    """Build a proxy's configuration, without its version and its certificate.

    Also return the reasons why some of its secrets cannot be used.
    """
    options, group = proxy.options, group_of(context.records, proxy)
    pool, engine = group.pool_config, proxy.engine.catalog_name
    cluster = group.cluster(context.watched) if context.watched else None
    logins = list(_logins(context, proxy))
    writer, readers = _targets(cluster)
    config = ProxyConfig(
        engine=engine,
        listeners=[
            ProxyListener(
                id=each.name,
                host=each.listen_host,
                port=each.listen_port,
                read_only=each.options["TargetRole"] == READ_ONLY,
            )
            for each in endpoints_of(context.records, proxy)
        ],
        writer=writer,
        readers=readers,
        logins=[each for each in logins if isinstance(each, ProxyLogin)],
        tokens_by_default=options["DefaultAuthScheme"] == "IAM_AUTH",
        require_tls=options["RequireTLS"],
        authority=str(context.deployment.authority or ""),
        idle_client_timeout_s=options["IdleClientTimeout"],
        borrow_timeout_s=pool["ConnectionBorrowTimeout"],
        max_connections_percent=pool["MaxConnectionsPercent"],
        max_idle_percent=pool["MaxIdleConnectionsPercent"],
        init_query=pool.get("InitQuery", ""),
        exclude_variable_sets="EXCLUDE_VARIABLE_SETS" in pool["SessionPinningFilters"],
        debug_logging=options["DebugLogging"],
        probe_database=DATABASE if engine == POSTGRES else "",
        paused=cluster is not None and cluster.spec.power == ClusterSpec.PAUSED,
        like_aurora=cluster is None or cluster.state.like_aurora,
        opt_out=Selection(
            cluster=cluster.spec.name if cluster else "", data_dir=context.deployment.fleet_dir
        ).complete(OPT_OUT),
    )
    return config, [each for each in logins if isinstance(each, str)]


def summary(context: RdsContext, proxy: DbProxy) -> ProxySummary:
    """What `boreal status` shows of the proxy."""
    cluster = group_of(context.records, proxy).cluster(context.watched) if context.watched else None
    addresses = [f"{x.host}:{x.listen_port}" for x in endpoints_of(context.records, proxy)]
    return ProxySummary(proxy.name, proxy.title, cluster.spec.name if cluster else None, addresses)


def _targets(cluster: Cluster | None) -> tuple[ProxyTarget, ProxyTarget]:
    """The targets that a proxy connects to for a cluster: the writer's, and the readers'."""
    if cluster is None:
        return ProxyTarget(refusal=_NO_TARGET), ProxyTarget(refusal=_NO_TARGET)
    placement, is_secondary = cluster.state.placement, cluster.is_secondary
    readers = sum(each.status != DELETING for each in cluster.instances) - (not is_secondary)
    writer = find_instance(cluster.spec, cluster.state.writer)
    down = cluster.status in {STOPPED, DELETING} and f"The target is {cluster.status}."
    no_writer = is_secondary and "The target is a read-only secondary; use a READ_ONLY endpoint."
    return (
        ProxyTarget(
            address=placement.internal_endpoint,
            cluster=cluster.resource_id,
            refusal=down or no_writer or "",
            instances=1,
        ),
        ProxyTarget(
            address=placement.internal_reader_endpoint,
            cluster=cluster.resource_id,
            refusal=down or ("" if readers > 0 else _NO_READERS),
            instances=max(readers, 0),
            writer=identifier_of(writer) if writer else "",
        ),
    )


def _logins(context: RdsContext, proxy: DbProxy) -> Iterator[ProxyLogin | str]:
    """Yield the database login from each of a proxy's secrets, or why it cannot be used."""
    if not proxy.options["Auth"]:
        return
    try:
        role = principals.of_service_role(
            context.identities(), proxy.options["RoleArn"], context.arn("db-proxy", proxy.name)
        )
    except Refused as error:
        yield error.message
        return
    stored, users = context.records.every(Secret), set()
    by_arn = {arn: each for each in stored for arn in (each.arn.rpartition("-")[0], each.arn)}
    for auth in proxy.options["Auth"]:
        try:
            login = _login(role, auth, by_arn.get(auth["SecretArn"]))
        except (Refused, AwsError) as error:
            yield error.message
            continue
        yield f"Several secrets are for the user {login.user}." if login.user in users else login
        users.add(login.user)


def _login(
    role: principals.Principal, auth: Mapping[str, Any], secret: Secret | None
) -> ProxyLogin:
    if secret is None or secret.deleted_at:
        raise Refused(f"The secret {auth['SecretArn']} does not exist.")
    if refusal := role.refusal("secretsmanager:GetSecretValue", secret.arn):
        raise Refused(f"{refusal}.")
    user, password = store.login_in(secret)
    if not user or not (user + password).isprintable():
        raise Refused(f"The secret {secret.name} has an invalid username or password.")
    try:
        next_user, next_password = store.login_in(secret, store.PENDING)
    except AwsError:  # no rotation is under way
        next_user = next_password = ""
    return ProxyLogin(
        user=user,
        password=password,
        pending_password=next_password if next_user == user and next_password.isprintable() else "",
        needs_token=auth.get("IAMAuth") == "REQUIRED",
        method=auth["ClientPasswordAuthType"],
    )
