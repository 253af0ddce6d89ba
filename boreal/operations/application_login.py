"""Finds how an application logs in to a local cluster, directly or through an RDS Proxy."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from boreal.errors import BadUsage
from boreal.local import cluster, master_login, proxy_list
from boreal.local.cluster import ClusterConfig
from boreal.model.login import Login
from boreal.model.proxy_runtime import ProxySummary
from boreal.names import DATABASES, FIRST, MASTER_USER
from boreal.operations.aws import serve

if TYPE_CHECKING:
    from boreal.client.aws import AwsClient

type Address = tuple[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxyRoute:
    """The endpoints of an RDS Proxy, and a login that it accepts."""

    writer: Address
    reader: Address | None
    """The proxy's first READ_ONLY endpoint, if it has one."""
    login: Login


def own_login(config: ClusterConfig) -> Login:
    """The login of the user `boreal`, which every cluster has."""
    return Login(user=MASTER_USER, password=config.password, database=DATABASES[config.engine])


def login_of(config: ClusterConfig, notice: Callable[[str], object]) -> Login:
    """The login of a running cluster's master user, with the database that it was created with.

    If that user's password is unknown, `notice` is told, and the user is `boreal`.
    """
    if config.is_first:
        return own_login(config)
    if stored := master_login.read(config.data_dir):
        return stored
    import asyncio

    return asyncio.run(_inherited_login(config, notice))


async def _inherited_login(config: ClusterConfig, notice: Callable[[str], object]) -> Login:
    """The login that a copy has from its source, unless that has changed its password since."""
    from boreal.client.control import connect
    from boreal.model.identifiers import chosen_database, chosen_master_user

    async with connect(config) as control:
        specs = {each.spec.name: each.spec for each in (await control.catalog.listing()).entries}
    name, user, database, copied_s = config.name, "", "", float("inf")
    while spec := specs.pop(name, None):
        user, database = user or chosen_master_user(spec), database or chosen_database(spec)
        home = cluster.directory_of(config.fleet.directory, name)
        if stored := master_login.read(home, unchanged_since_s=copied_s):
            return replace(stored, database=database or stored.database)
        copied_s = min(copied_s, spec.origin.unix_us / 1e6 or spec.created_unix_ms / 1e3)
        name = spec.origin.source
    if user not in {"", MASTER_USER}:
        notice(
            f"the password of {user} is not known, so the program logs in as {MASTER_USER}. "
            "Set it again with `aws rds modify-db-cluster --master-user-password`"
        )
    return replace(own_login(config), database=database or DATABASES[config.engine])


def proxies_of(config: ClusterConfig) -> list[ProxySummary]:
    """The RDS proxies whose target is this cluster, ordered by name."""
    listed = proxy_list.read(config.fleet.directory).proxies
    return sorted((x for x in listed if x.cluster == (config.name or FIRST)), key=lambda x: x.name)


def proxy_route(config: ClusterConfig, name: str, master: Login) -> ProxyRoute:
    """How an application reaches a cluster through its proxy `name`. Raises BadUsage.

    It logs in as `master`, unless the proxy has secrets only for other users.
    """
    from boreal.client.aws import AwsClient  # loads botocore

    service = serve(cluster.load(config.fleet.directory))
    proxies = {each.name: each for each in proxies_of(config)}
    if name not in proxies:
        there = ", ".join(proxies) or "none"
        raise BadUsage(f"the cluster has no proxy {name[:80]!r}; its proxies are: {there}")
    parts = (each.rpartition(":") for each in proxies[name].addresses)
    addresses = [(host, int(port)) for host, _, port in parts]
    with closing(AwsClient(service.environment(config.fleet.region))) as client:
        found = client.every_page("rds", "describe_db_proxy_endpoints", DBProxyName=name)
        logins = list(_proxy_logins(client, name, master))
    roles = {each["Endpoint"]: each["TargetRole"] for each in found["DBProxyEndpoints"]}
    readers = (each for each in addresses if each[0] != addresses[0][0])
    return ProxyRoute(
        writer=addresses[0],
        reader=next((each for each in readers if roles.get(each[0]) == "READ_ONLY"), None),
        login=min(logins, key=lambda each: each.user != master.user, default=master),
    )


def _proxy_logins(client: AwsClient, name: str, master: Login) -> Iterator[Login]:
    (proxy,) = client.call("rds", "describe_db_proxies", DBProxyName=name)["DBProxies"]
    for auth in proxy.get("Auth", ()):
        secret = {"SecretId": auth.get("SecretArn", "")}
        with suppress(BadUsage, ValueError, KeyError, TypeError):  # the proxy cannot use it either
            # A managed secret is not read, since that would be taken for the application's doing.
            if client.call("secretsmanager", "describe_secret", **secret).get("OwningService"):
                yield master
                continue
            value = client.call("secretsmanager", "get_secret_value", **secret)["SecretString"]
            stored = json.loads(value)
            yield replace(master, user=stored["username"], password=stored["password"])
