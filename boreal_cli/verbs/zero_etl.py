"""`boreal integration` and `boreal warehouse`: zero-ETL."""

from __future__ import annotations

from pathlib import Path
from typing import BinaryIO

import click

from boreal.command_line.given_options import not_empty
from boreal.command_line.groups import Verbs
from boreal.errors import BadUsage
from boreal.local.cluster import ClusterConfig
from boreal.names import FIRST
from boreal_cli.common import agrees, data_dir_option, place_of, restart_option

_NAME = click.argument("name", required=False, callback=not_empty)
_NO_WAIT = click.option(
    "--no-wait",
    is_flag=True,
    help="Return without waiting for the warehouse to finish the operation.",
)
_FILTER_HELP = (
    "Replicate the tables that match this filter, such as "
    "'include: shop.*.*, exclude: shop.public.log'."
)


@click.group(cls=Verbs)
def integration() -> None:
    """Replicate a cluster's tables to the warehouse or to Iceberg tables (zero-ETL).

    With --control, first set the environment variables from that fleet's aws.env. See
    `boreal docs zero-etl`.

    \b
    Examples:
      boreal integration create
      boreal integration status
    """


@integration.command()
@data_dir_option
@_NAME
@click.option(
    "--cluster",
    default="",
    metavar="NAME",
    callback=not_empty,
    help="Replicate from the cluster with this DBClusterIdentifier.  [default: main, the "
    "first cluster]",
)
@click.option(
    "--database",
    "databases",
    multiple=True,
    metavar="NAME",
    help="Replicate all tables of this database. You can repeat this option.  [default: the "
    "default database on PostgreSQL, all databases on MySQL]",
)
@click.option("--filter", "data_filter", metavar="FILTER", callback=not_empty, help=_FILTER_HELP)
@click.option(
    "--target",
    metavar="WORKGROUP|URL",
    callback=not_empty,
    help="Replicate to this workgroup of the warehouse, which is created if necessary, or to "
    "Iceberg tables at iceberg:///DIRECTORY or iceberg://BUCKET/PREFIX.  [default: the "
    "workgroup `default`]",
)
@click.option(
    "--allow-unencrypted",
    is_flag=True,
    help="Allow an encrypted cluster to be replicated, although the target is not encrypted.",
)
@_NO_WAIT
@restart_option
def create(
    data_dir: Path,
    *,
    name: str | None,
    cluster: str,
    databases: tuple[str, ...],
    data_filter: str | None,
    target: str | None,
    allow_unencrypted: bool,
    no_wait: bool,
    yes: bool,
) -> None:
    """Create an integration, which copies a cluster's tables and then replicates their changes.

    NAME is the name of the integration and of its database in the warehouse. The default is the
    cluster's name. If a table cannot be replicated, the command lists it with the reason, and still
    succeeds. It first sets the parameters that Aurora requires of a source, and asks before it
    restarts the cluster for them.

    \b
    Examples:
      boreal integration create
      boreal integration create shop --filter 'include: shop.*.*'
    """
    if databases and data_filter:
        raise BadUsage("give --database or --filter, not both: a filter names its databases")
    if "" in databases:
        raise click.BadParameter("it is empty; give a name", param_hint="--database")
    import asyncio

    from boreal.engines.required_parameters import for_integration
    from boreal.local import warehouse
    from boreal.local.cluster import ClusterConfig
    from boreal.operations.required_parameters import provide
    from boreal_cli.summary import Terminal
    from boreal_cli.zero_etl import integrations
    from boreal_cli.zero_etl.session import connected

    place = place_of(data_dir)
    request = integrations.Request(
        name=name or "",
        cluster=cluster or place.name or FIRST,
        databases=databases,
        data_filter=data_filter or "",
        target=target or "",
        allow_unencrypted=allow_unencrypted,
    )

    def prepare() -> None:
        if isinstance(place, ClusterConfig):
            warehouse.check_installed()
        asyncio.run(
            provide(place, for_integration, lambda x: yes or agrees(x), Terminal(), request.cluster)
        )

    with connected(place) as session:
        integrations.create(session, request, prepare, wait=not no_wait)


@integration.command()
@data_dir_option
@_NAME
@click.option("--tables", "all_tables", is_flag=True, help="Also list the tables that are in sync.")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def status(data_dir: Path, name: str | None, all_tables: bool, as_json: bool) -> None:
    """Show each integration's state and lag, and the tables that are not in sync.

    NAME selects one integration; without it, all are shown.

    \b
    Examples:
      boreal integration status --tables

    \b
    --json prints a list with one object for each integration:
      name, id, arn, cluster, target, workgroup, data_filter, errors
      status       creating, active, modifying, syncing, needs_attention,
                   failed or deleting
      lag_ms       the lag of its slowest database; null if it is not known
      unavailable  why the lag and the tables are unknown, or null
      databases    name, source, lag_ms, tables
      each table   schema, name, state, reason, copied_rows, estimated_rows
    """
    import json

    from boreal_cli.table import room, show
    from boreal_cli.zero_etl import view
    from boreal_cli.zero_etl.session import connected

    with connected(place_of(data_dir)) as session:
        listed = [session.find(name)] if name else session.integrations.listed()
        found = session.integrations.with_details(listed)
    if as_json:
        click.echo(json.dumps([view.to_json(each) for each in found], indent=2))
    elif found:
        show(view.status(found, room(), all_tables=all_tables))
    else:
        click.echo(f"there is no integration; `boreal integration create{session.where}` makes one")


@integration.command()
@data_dir_option
@_NAME
@click.option(
    "--filter",
    "data_filter",
    metavar="FILTER",
    required=True,
    callback=not_empty,
    help=_FILTER_HELP,
)
def modify(data_dir: Path, name: str | None, data_filter: str) -> None:
    """Replace the filter that selects an integration's tables.

    Newly included tables are copied, and newly excluded tables are dropped from the target. NAME is
    the integration, and can be omitted if there is only one.

    \b
    Examples:
      boreal integration modify --filter 'include: shop.public.*'
    """
    from boreal_cli.zero_etl import integrations
    from boreal_cli.zero_etl.session import connected

    with connected(place_of(data_dir)) as session:
        integrations.modify(session, session.find(name), data_filter)


@integration.command()
@data_dir_option
@_NAME
@click.option(
    "--table",
    "tables",
    multiple=True,
    metavar="[SCHEMA.]TABLE",
    help="Copy this table. You can repeat this option.",
)
@click.option("--all", "everything", is_flag=True, help="Copy all tables.")
def refresh(data_dir: Path, name: str | None, tables: tuple[str, ...], everything: bool) -> None:
    """Copy an integration's tables to the target again.

    By default, only the tables whose replication has failed are copied. A table cannot be queried
    in the target while it is being copied. NAME is the integration, and can be omitted if there is
    only one.

    \b
    Examples:
      boreal integration refresh --table public.orders
    """
    if tables and everything:
        raise BadUsage("give --table or --all, not both")
    from boreal_cli.zero_etl import integrations
    from boreal_cli.zero_etl.session import connected

    with connected(place_of(data_dir)) as session:
        integrations.refresh(session, session.find(name), tables, everything=everything)


@integration.command()
@data_dir_option
@_NAME
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@_NO_WAIT
def drop(data_dir: Path, name: str | None, yes: bool, no_wait: bool) -> None:
    """Delete an integration, and keep the replicated data in the target.

    The command asks for confirmation. NAME is the integration, and can be omitted if there is only
    one.

    \b
    Examples:
      boreal integration drop shop
    """
    from boreal_cli.zero_etl import integrations
    from boreal_cli.zero_etl.session import connected

    with connected(place_of(data_dir)) as session:
        integrations.drop(session, session.find(name), ask=not yes, wait=not no_wait)


@click.group(cls=Verbs)
def warehouse() -> None:
    """Query the analytical warehouse, and set its resource limits.

    The warehouse contains the tables that `boreal integration create` replicates. See
    `boreal docs warehouse`.

    \b
    Examples:
      boreal warehouse sql 'select count(*) from orders'
    """


@warehouse.command()
@data_dir_option
@click.argument("statement", required=False)
@click.option("-f", "--file", type=click.File("rb"), help="Read the statement from this file.")
@click.option(
    "--database",
    metavar="NAME",
    callback=not_empty,
    help="Run the statement in this database.  [default: the replicated database if there is "
    "only one, otherwise `dev`]",
)
@click.option(
    "--workgroup",
    metavar="NAME",
    callback=not_empty,
    help="Run the statement in this workgroup.  [default: the workgroup `default` if it "
    "exists, otherwise the only workgroup]",
)
@click.option(
    "--csv",
    "as_csv",
    is_flag=True,
    help="Print the result as CSV with a header row. NULL is an empty field, and an empty "
    "string is quoted.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def sql(
    data_dir: Path,
    *,
    statement: str | None,
    file: BinaryIO | None,
    database: str | None,
    workgroup: str | None,
    as_csv: bool,
    as_json: bool,
) -> None:
    """Run one SQL statement in the warehouse.

    The statement is read from STATEMENT, from --file, or from standard input. The warehouse runs
    DuckDB, and translates common Redshift SQL. Ctrl-C cancels the statement, and the exit code is 1
    if it fails. With --control, first set the environment variables from that fleet's aws.env.

    \b
    Examples:
      boreal warehouse sql 'select count(*) from orders'
      boreal warehouse sql --file report.sql --csv

    \b
    --json prints one object:
      columns  the name and type of each column
      rows     a list of values for each row. Decimals, dates, NaN and infinities
               are strings, and binary values are hexadecimal after \\x.
    """
    if as_csv and as_json:
        raise BadUsage("give --csv or --json, not both")
    from boreal_cli.zero_etl import results, statements
    from boreal_cli.zero_etl.session import connected

    text = statements.read(statement, file)
    layout = results.as_json if as_json else results.as_csv if as_csv else results.as_table
    with connected(place_of(data_dir)) as session:
        statements.run(session, text, layout, workgroup_name=workgroup, database=database)


@warehouse.command()
@data_dir_option
@click.argument("assignments", metavar="[NAME=VALUE]...", nargs=-1)
def limits(data_dir: Path, assignments: tuple[str, ...]) -> None:
    """Show or change the warehouse's limits on memory, time and disk space.

    Without arguments, the command lists the limits and their values. NAME=VALUE changes a limit,
    and NAME=default resets it. A change restarts the warehouse. The command works only for local
    fleets.

    \b
    Examples:
      boreal warehouse limits
      boreal warehouse limits memory_mib=8192 statement_timeout_s=default
    """
    from boreal_cli.zero_etl.limits import run

    place = place_of(data_dir)
    if not isinstance(place, ClusterConfig):
        raise BadUsage("in containers the limits are variables, such as BOREAL_MEMORY_MIB")
    run(place.fleet.directory, assignments)
