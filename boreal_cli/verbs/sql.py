"""The verbs that lead to SQL: psql and its kin, dsn."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.names import DATABASE, HOST, MASTER_USER
from boreal_cli.common import cluster_option


def _target_options(verb: Callable[..., Any]) -> Callable[..., Any]:
    """`--reader` or `--instance`: whom to connect to, if not the writer endpoint."""
    reader = click.option("--reader", is_flag=True, help="The reader endpoint.")
    instance = click.option("--instance", metavar="NAME", help="This instance, whatever its role.")
    return reader(instance(verb))


def _target(config: ClusterConfig, reader: bool, instance: str | None) -> tuple[int, str]:
    """The port and the connection string asked for."""
    if reader and instance:
        raise BadUsage("--reader and --instance name two targets; use one of them")
    if instance:
        if config.fleet_dir:  # only a connection to an endpoint resumes a paused cluster
            from boreal_cli.pausing import resume

            config.instance(instance)
            resume(config)
            config = cluster.load(config.data_dir)
        return config.instance(instance).postgres_port, config.instance_dsn(instance)
    if reader:
        return config.reader_port, config.reader_dsn
    return config.postgres_port, config.dsn


def _client(name: str, does: str) -> click.Command:
    """The verb that becomes PostgreSQL's client program `name`, connected to the cluster."""

    def run(data_dir: Path, reader: bool, instance: str | None, arguments: tuple[str, ...]) -> None:
        from boreal.engines.postgres.installation import client_program

        config = cluster.load(data_dir)
        port, _ = _target(config, reader, instance)
        program = str(client_program(name))
        environment = {
            **os.environ,
            "PGHOST": HOST if instance else config.hosts.writer,
            "PGPORT": str(port),
            "PGUSER": MASTER_USER,
            "PGDATABASE": DATABASE,
            "PGPASSWORD": config.master_password,  # not an argument: those everybody can see
        }
        os.execve(program, [program, *arguments], environment)  # noqa: S606 - it takes over

    arguments = click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
    verb = click.command(name, help=does, context_settings={"ignore_unknown_options": True})
    return verb(cluster_option(_target_options(arguments(run))))


CLIENTS = (
    _client("psql", "Open psql at the writer as the master user; ARGUMENTS go to psql."),
    _client(
        "pg_dump",
        "Dump a database with the cluster's own pg_dump; ARGUMENTS go to pg_dump.\n\n"
        "Another database than `postgres` is named by --dbname.",
    ),
    _client(
        "pg_restore",
        "Restore such a dump; ARGUMENTS go to pg_restore.\n\n"
        "Say --dbname=postgres, or another database: without, pg_restore only prints SQL.",
    ),
    _client(
        "pgbench",
        "Put load on the cluster; ARGUMENTS go to pgbench.\n\n"
        "pgbench never connects again: a client whose connection breaks, as at a failover, is out "
        "(--max-tries repeats transactions, not connections). Where all are, it fails, and this "
        "begins again:\n\n"
        "  until boreal pgbench -c 4 -T 60; do sleep 1; done",
    ),
)
"""PostgreSQL's programs that a user needs in the version of the server."""


@click.command()
@cluster_option
@_target_options
def dsn(data_dir: Path, reader: bool, instance: str | None) -> None:
    """Print a connection string: the writer endpoint's."""
    _, dsn = _target(cluster.load(data_dir), reader, instance)
    click.echo(dsn)
