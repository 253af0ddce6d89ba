"""Chooses how the editor reaches a cluster's writer, or a secondary's readers, and as which user.

It logs in as the cluster's master user, with the password in a secret. Only for `boreal` in a local
fleet does it know the password itself. With --control, PostgreSQL is reached through the Data API
if the cluster has that, unless an address or a user is given.
"""

from __future__ import annotations

import shlex
from contextlib import suppress
from dataclasses import dataclass, field, replace
from urllib.parse import urlsplit

from boreal.client.control import command_identity
from boreal.engines import MYSQL, POSTGRES
from boreal.errors import BadUsage, BorealError
from boreal.local.cluster import POSTGRES_PORT, ClusterConfig
from boreal.model.identifiers import identifier_of
from boreal.model.loopback import Hosts
from boreal.names import DATABASES, FIRST, MASTER_USER
from boreal.rpc.generated.catalog_pb2 import CatalogEntry
from boreal_console.commands import AwsCommand, boreal, option
from boreal_console.fleet import Fleet, described, primary_region_of
from boreal_console.sql import master_secret
from boreal_console.sql.data_api import DataApiSession
from boreal_console.sql.execution import Login, Session
from boreal_console.sql.mysql import MysqlSession
from boreal_console.sql.postgres import PostgresSession


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The connection options that the user entered in the SQL editor; empty for the default. They
    never appear in a URL.
    """

    database: str = ""
    user: str = ""
    password: str = field(default="", repr=False)
    address: str = ""


async def route(fleet: Fleet, cluster: str, given: Options, text: str) -> tuple[Session, str]:
    """Choose the session in which to run `text`, and return it with an equivalent shell command.

    Raises BorealError.
    """
    master, config = fleet.master_user(cluster), fleet.config(cluster)
    given = replace(given, database=given.database or fleet.database(cluster))
    if config and (given.user or master == MASTER_USER):
        return _local(fleet, await _in_its_role(fleet, config), given, text)
    entry = await fleet.entry(cluster)
    engine = entry.spec.engine or POSTGRES
    if given.user or given.password:
        user, password, database = given.user or master, given.password, given.database
    else:
        found = await fleet.with_aws(lambda client: described(client, identifier_of(entry.spec)))
        if not (secret := await master_secret.find(fleet, cluster)):
            raise BadUsage(f"no secret holds the password of {master}; enter it, or another user")
        database = given.database or found.get("DatabaseName", "")
        # The Data API takes a secret's current version, and a restored cluster has it turned off.
        has_data_api = engine == POSTGRES and found.get("HttpEndpointEnabled")
        is_direct = config or given.address or primary_region_of(entry) or secret.former_version
        if has_data_api and not is_direct:
            return _data_api(fleet, found["DBClusterArn"], secret.arn, database, text)
        user, password = await master_secret.credentials(fleet, secret)
    host, port = _address(fleet, entry, given.address)
    login = _login(fleet, engine, (host, port), (user, password), database)
    words = ["mysql", "--password"] if engine == MYSQL else ["psql"]
    words += [f"--host={host}", f"--port={port}", *_arguments(engine, user, login.database, text)]
    return _session(engine, login), shlex.join(words)


async def _in_its_role(fleet: Fleet, config: ClusterConfig) -> ClusterConfig:
    """Update a local cluster's configuration with its present global cluster role and password.

    The stored ones are kept if the control plane does not answer.
    """
    if config.fleet.links:
        with suppress(BorealError):
            entry = await fleet.control.catalog.get(config.name)
            password = await fleet.control.regions.master_password(entry.spec.name)
            secondary = bool(primary_region_of(entry))
            return replace(config, secondary=secondary, foreign_password=password)
    return config


def _local(fleet: Fleet, config: ClusterConfig, given: Options, text: str) -> tuple[Session, str]:
    engine = config.engine
    account = (given.user or MASTER_USER, given.password or config.password)
    endpoint = (
        config.hosts.writer,
        config.reader_port if config.secondary else config.postgres_port,
    )
    arguments = _arguments(engine, given.user, given.database, text)
    verb = "mysql" if engine == MYSQL else "psql"
    command = boreal(fleet.setup, verb, *arguments, cluster=config.name or FIRST)
    return _session(engine, _login(fleet, engine, endpoint, account, given.database)), command.text


def _data_api(fleet: Fleet, arn: str, secret: str, database: str, text: str) -> tuple[Session, str]:
    database = database or DATABASES[POSTGRES]
    parameters = {"resourceArn": arn, "secretArn": secret, "database": database, "sql": text}
    command = AwsCommand("rds-data", "execute_statement", parameters)
    return DataApiSession(fleet.aws_client(), arn, secret, database), command.text


def _login(
    fleet: Fleet, engine: str, endpoint: tuple[str, int], account: tuple[str, str], database: str
) -> Login:
    identity = command_identity(fleet.setup.place)
    return Login(
        host=endpoint[0],
        port=endpoint[1],
        user=account[0],
        password=account[1],
        database=database or DATABASES[engine],
        authority=identity.directory / "ca.crt" if identity else None,
    )


def _session(engine: str, login: Login) -> Session:
    return MysqlSession(login) if engine == MYSQL else PostgresSession(login)


def _arguments(engine: str, user: str, database: str, text: str) -> list[str]:
    names = (
        ("user", "database", "execute") if engine == MYSQL else ("username", "dbname", "command")
    )
    pairs = zip(names, (user, database, text), strict=True)
    return [word for name, value in pairs if value for word in option(name, value)]


def _address(fleet: Fleet, entry: CatalogEntry, given: str) -> tuple[str, int]:
    """Return the host and port for the editor's connection: the given ones, or the endpoint's.

    Without a runtime the catalog has no address, but Compose publishes the first cluster's on the
    control plane's host.
    """
    placement = entry.state.placement
    if not given and placement.port:
        host = placement.reader_host if primary_region_of(entry) else placement.writer_host
        if isinstance(fleet.setup.place, ClusterConfig):  # an advertised name may not resolve
            hosts = Hosts(placement.loopback_network)
            host = hosts.reader if primary_region_of(entry) else hosts.writer
        return (host, placement.port) if host else (placement.writer_host, placement.reader_port)
    try:
        url = urlsplit(f"//{given or fleet.setup.place.control_address}")
        port = url.port if given else POSTGRES_PORT
    except ValueError:
        port = None
    if not (given or entry.spec.name == FIRST) or not port or not url.hostname:
        raise BadUsage("enter the address of the cluster's writer endpoint as HOST:PORT")
    return url.hostname, port
