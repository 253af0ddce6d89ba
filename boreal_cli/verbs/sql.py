"""The verbs for connecting by SQL: the engines' client programs, and `dsn`."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import click

from boreal.engines import MYSQL, POSTGRES
from boreal.errors import BadUsage
from boreal.local import cluster, init_progress
from boreal.local.cluster import ClusterConfig
from boreal.local.exposure import Exposure
from boreal.local.process_record import ProcessState, look
from boreal.names import DATABASES, ENGINE_TITLES, HOST, MASTER_USER
from boreal.operations import current
from boreal.system.environment import for_client
from boreal_cli.common import cluster_option, remote_place
from boreal_cli.login import Login

if TYPE_CHECKING:
    from boreal.client.control import RemoteCluster

_VERBS = {POSTGRES: ("psql", "pg_dump"), MYSQL: ("mysql", "mysqldump")}
"""The names of each engine's interactive client and dump program."""


def _target_options(verb: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--reader`, `--instance` and `--global`, which choose a target other than the writer."""
    reader = click.option(
        "--reader", is_flag=True, help="Use the reader endpoint instead of the writer endpoint."
    )
    instance = click.option(
        "--instance",
        metavar="NAME",
        help="Use this instance directly, whether it is the writer or a reader.",
    )
    global_ = click.option(
        "--global",
        "global_",
        is_flag=True,
        help="Use the global endpoint, which points to the writer in the current primary region.",
    )
    return reader(instance(global_(verb)))


def _login(
    data_dir: Path, program: str | None, reader: bool, instance: str | None, global_: bool
) -> Login:
    """The address and password of the endpoint or instance that the options select.

    Raises BadUsage if the client `program` is for another engine than the cluster's.
    """
    given = {"--reader": reader, "--instance": instance, "--global": global_}
    if len(named := [option for option, value in given.items() if value]) > 1:
        raise BadUsage(f"{named[0]} and {named[1]} name two targets; use one of them")
    if place := remote_place():
        import asyncio

        return asyncio.run(_remote_login(place, program, reader, instance, global_))
    config = current.load(data_dir)
    _check_engine(program, config.engine, cluster.where_option(data_dir))
    if program and config.is_down():
        # The program still runs: its exit code counts, and some of its options need no server.
        click.secho(f"warning: {config.down_message}", fg="yellow", err=True)
    if program and init_progress.is_pending(config.fleet.directory):
        # An exposed port is an endpoint's. At its own, an instance shows what a failed script left.
        config = config.with_fleet(exposure=Exposure())
    host, port = _local_address(config, reader, instance, global_)
    if program and not (instance or global_):
        _check_running(config)
    return Login(
        engine=config.engine,
        host=host,
        port=port,
        password=config.password,
        major=config.major,
        authority=None if global_ else config.fleet.url_authority,  # as `config.global_dsn`
    )


def _check_running(config: ClusterConfig) -> None:
    """Raise BadUsage if a local cluster is stopped or has no instance.

    The control plane is asked only if no instance runs, because loading gRPC takes long.
    """
    runs = any(look(config.data_dir, name).alive for name in config.instance_names)
    if not (runs or config.why_no_control_plane()):
        import asyncio

        from boreal.operations.running import ask_if_running

        asyncio.run(ask_if_running(config))


def _check_engine(program: str | None, engine: str, where: str) -> None:
    needed = MYSQL if program in _VERBS[MYSQL] else POSTGRES
    if program and engine != needed:
        verbs = " or ".join(f"`boreal {verb}{where}`" for verb in _VERBS[engine])
        raise BadUsage(
            f"{program} is for {ENGINE_TITLES[needed]}, and this is a "
            f"{ENGINE_TITLES[engine]} cluster; use {verbs}"
        )


async def _remote_login(
    place: RemoteCluster, program: str | None, reader: bool, instance: str | None, global_: bool
) -> Login:
    from boreal.operations.running import check_running
    from boreal_cli.remote import addresses
    from boreal_cli.remote.password import log_in

    entry = await addresses.entry_of(place)
    where = f" --cluster {place.name}" if place.name else ""
    _check_engine(program, entry.spec.engine or POSTGRES, where)
    if global_:
        return await log_in(place, entry, addresses.global_address(entry))
    if program:
        check_running(place, entry)
    if instance:
        return await log_in(place, entry, addresses.instance_address(entry, instance))
    return await log_in(place, entry, addresses.cluster_address(entry, reader=reader))


def _local_address(
    config: ClusterConfig, reader: bool, instance: str | None, global_: bool
) -> tuple[str, int]:
    """The host and port of the local endpoint or instance that the options ask for.

    A secondary has only readers.
    """
    if global_:
        current.check_member(config)
        return config.hosts.global_writer, config.postgres_port
    if instance:
        from boreal_cli.process_names import process_name

        instance = config.instance(process_name(config, instance)).name
        # Only a connection to an endpoint resumes a paused cluster.
        if not config.is_first or look(config.data_dir, instance).state is ProcessState.STOPPED:
            from boreal.operations.pausing import resume

            resume(config)
            config = cluster.load(config.data_dir)
        return HOST, config.exposed_port(instance) or config.instance(instance).postgres_port
    if config.secondary and not config.compute:
        where = cluster.where_option(config.data_dir)
        raise BadUsage(
            f"this secondary is headless; `boreal add-reader{where}` gives it a reader, and "
            "--global leads to the primary region"
        )
    if reader or config.secondary:
        return config.hosts.writer, config.reader_port
    return config.hosts.writer, config.postgres_port


def _exec_postgres_client(login: Login, name: str, arguments: Sequence[str]) -> NoReturn:
    from boreal.engines import majors
    from boreal.engines.postgres.installation import client_program

    program = client_program(name, majors.numbered(login.major))
    variables = {
        "PGHOST": login.host,
        "PGPORT": str(login.port),
        "PGUSER": MASTER_USER,
        "PGDATABASE": DATABASES[POSTGRES],
        "PGPASSWORD": login.password,  # not an argument: those everybody can see
    }
    if name == "pg_repack":  # built with Boreal, and run with the engine's libpq
        from boreal.engines.postgres.packaged_extensions import repack_client

        variables["LD_LIBRARY_PATH"] = str(program.parent.with_name("lib"))
        program = repack_client()
    os.execve(program, [str(program), *arguments], for_client(variables))  # noqa: S606 - it takes over


def _exec_mysql_client(
    login: Login, name: str, arguments: Sequence[str], installation: str | None
) -> NoReturn:
    """Replace this process by one of MySQL's client programs, connected with the login.

    The password is passed in an in-memory option file: ~/.my.cnf would override $MYSQL_PWD.
    """
    from boreal.engines.mysql import client_options
    from boreal.engines.mysql.installation import client_program

    program = str(client_program(name, installation))
    options = (
        "[client]\n"
        "loose-get-server-public-key\n"  # to log in without TLS
        "default-character-set=utf8mb4\n"
        f"[mysql]\ndatabase={DATABASES[MYSQL]}\n"
        "[mysqldump]\nloose-set-gtid-purged=OFF\n"  # the master user could not load the dump
        # The cluster's setting would cut the tables short.
        f'loose-init-command="SET sql_select_limit = {2**64 - 1}"\n'
    )
    options += client_options.login_group(login.host, login.port, login.password)
    defaults = f"--defaults-file={client_options.in_memory(options.encode())}"
    display = client_options.display_options(program) if name == "mysql" else ()
    # The login file is read even with --defaults-file.
    environment = for_client({client_options.LOGIN_FILE_VARIABLE: os.devnull})
    os.execve(program, [program, defaults, *display, *arguments], environment)  # noqa: S606 - it takes over


def _client(engine: str, name: str, help_text: str) -> click.Command:
    """Build the verb that executes the engine's client program `name`, connected to the cluster."""

    def run(data_dir: Path, arguments: tuple[str, ...], **target: Any) -> None:
        login = _login(data_dir, name, **target)
        if engine == POSTGRES:
            _exec_postgres_client(login, name, arguments)
        installation = None if remote_place() else cluster.load(data_dir).fleet.mysql
        _exec_mysql_client(login, name, arguments, installation)

    arguments = click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
    verb = click.command(name, help=help_text, context_settings={"ignore_unknown_options": True})
    return verb(cluster_option(_target_options(arguments(run))))


psql = _client(
    POSTGRES,
    "psql",
    """Run psql, connected to the cluster's writer as the master user.

    ARGUMENTS are passed to psql. See `boreal docs connecting`.

    \b
    Examples:
      boreal psql
      boreal psql --reader -c 'select count(*) from orders'
    """,
)
pg_dump = _client(
    POSTGRES,
    "pg_dump",
    """Dump a PostgreSQL database, with a pg_dump that matches the cluster's version.

    ARGUMENTS are passed to pg_dump. Use --dbname to dump a database other than `postgres`.

    \b
    Examples:
      boreal pg_dump --dbname=shop --format=custom > shop.dump
    """,
)
pg_restore = _client(
    POSTGRES,
    "pg_restore",
    """Restore a PostgreSQL dump into the cluster, with pg_restore.

    ARGUMENTS are passed to pg_restore. Name the target database with --dbname; without it,
    pg_restore does not connect to the cluster.

    \b
    Examples:
      boreal pg_restore --dbname=postgres shop.dump
    """,
)
pgbench = _client(
    POSTGRES,
    "pgbench",
    """Run the pgbench benchmark against the cluster.

    ARGUMENTS are passed to pgbench. A pgbench client stops when its connection breaks, for
    example in a failover; --max-tries retries transactions but does not reconnect. To keep the
    load running through failovers, restart pgbench in a loop, as in the last example.

    \b
    Examples:
      boreal pgbench --initialize --scale 10
      until boreal pgbench -c 4 -T 60; do sleep 1; done
    """,
)
pg_repack = _client(
    POSTGRES,
    "pg_repack",
    """Rewrite bloated tables online, with a pg_repack that matches the cluster's extension.

    ARGUMENTS are passed to pg_repack. As on Aurora, it needs `CREATE EXTENSION pg_repack` and
    --no-superuser-check. See `boreal docs extensions`.

    \b
    Examples:
      boreal pg_repack --no-superuser-check --table=orders
    """,
)
mysql = _client(
    MYSQL,
    "mysql",
    """Run the mysql client, connected to the cluster's writer as the master user.

    ARGUMENTS are passed to mysql. See `boreal docs mysql`.

    \b
    Examples:
      boreal mysql
      boreal mysql --reader -e 'select count(*) from orders'
    """,
)
mysqldump = _client(
    MYSQL,
    "mysqldump",
    """Dump the databases of a MySQL cluster, with mysqldump.

    ARGUMENTS are passed to mysqldump, and must name the database, such as `boreal`. The option
    --set-gtid-purged=OFF is set by default, so that `boreal mysql` can load the dump.

    \b
    Examples:
      boreal mysqldump boreal > dump.sql
    """,
)


@click.command()
@cluster_option
@_target_options
def dsn(data_dir: Path, **target: Any) -> None:
    """Print a cluster's connection string, including the master password.

    By default it points to the writer endpoint, or to the reader endpoint if the cluster is in a
    secondary region. See `boreal docs connecting`.

    \b
    Examples:
      boreal dsn
      boreal dsn --cluster staging --reader
    """
    click.echo(_login(data_dir, None, **target).dsn)
