"""`boreal integration` and `boreal warehouse`: zero-ETL."""

from __future__ import annotations

from pathlib import Path
from typing import BinaryIO

import click

from boreal.errors import BadUsage
from boreal.local.cluster import ClusterConfig
from boreal.names import FIRST
from boreal_cli.common import Verbs, data_dir_option, not_empty, place_of

_NAME = click.argument("name", required=False, callback=not_empty)
_NO_WAIT = click.option("--no-wait", is_flag=True, help="Do not wait for the warehouse.")
_FILTER_HELP = "The tables, such as 'include: shop.*.*, exclude: shop.public.log'."


@click.group(cls=Verbs)
def integration() -> None:
    """Zero-ETL: replicate a cluster's tables to the warehouse, or to Iceberg tables.

    Where a command takes NAME, an integration's, you can leave it out if there is only one. With
    --control they need the variables of that cluster's aws.env.
    """


@integration.command()
@data_dir_option
@_NAME
@click.option(
    "--cluster",
    default="",
    metavar="NAME",
    callback=not_empty,
    help="The source's DBClusterIdentifier.  [default: the first cluster]",
)
@click.option(
    "--database",
    "databases",
    multiple=True,
    metavar="NAME",
    help="All tables of this database; repeatable.  [default: PostgreSQL's default database, or "
    "all of MySQL's]",
)
@click.option("--filter", "data_filter", metavar="FILTER", callback=not_empty, help=_FILTER_HELP)
@click.option(
    "--target",
    metavar="WORKGROUP|URL",
    callback=not_empty,
    help="A workgroup, which is created if necessary; or iceberg:///DIRECTORY or "
    "iceberg://BUCKET/PREFIX.  [default: the workgroup `default`]",
)
@click.option(
    "--allow-unencrypted",
    is_flag=True,
    help="Replicate an encrypted cluster, although the target is not encrypted.",
)
@_NO_WAIT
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
) -> None:
    """Copy a cluster's tables, and keep replicating their changes.

    NAME defaults to the cluster's, and also names the database in the warehouse. A table that
    cannot be replicated is listed with its reason; the command succeeds all the same.
    """
    if databases and data_filter:
        raise BadUsage("give --database or --filter, not both: a filter names its databases")
    if "" in databases:
        raise click.BadParameter("it is empty; give a name", param_hint="--database")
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
    with connected(place) as session:
        integrations.create(session, request, wait=not no_wait)


@integration.command()
@data_dir_option
@_NAME
@click.option("--tables", "all_tables", is_flag=True, help="List the synced tables too.")
@click.option("--json", "as_json", is_flag=True, help="For programs; see below.")
def status(data_dir: Path, name: str | None, all_tables: bool, as_json: bool) -> None:
    """Show each integration's state and lag, and the tables that are not synced.

    \b
    --json prints a list, with for each integration:
      name, id, arn, cluster, target, workgroup, data_filter, errors
      status       creating, active, modifying, syncing, needs_attention,
                   failed or deleting
      lag_ms       of its slowest database; null if it is not known
      unavailable  why the warehouse did not tell lag and tables, or null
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
    """Replace the filter. Tables that it adds are copied, and those that it excludes are dropped
    from the target."""
    from boreal_cli.zero_etl import integrations
    from boreal_cli.zero_etl.session import connected

    with connected(place_of(data_dir)) as session:
        integrations.modify(session, session.find(name), data_filter)


@integration.command()
@data_dir_option
@_NAME
@click.option(
    "--table", "tables", multiple=True, metavar="[SCHEMA.]TABLE", help="This one; repeatable."
)
@click.option("--all", "everything", is_flag=True, help="Every table.")
def refresh(data_dir: Path, name: str | None, tables: tuple[str, ...], everything: bool) -> None:
    """Copy tables again, by default the failed ones. They cannot be queried meanwhile."""
    if tables and everything:
        raise BadUsage("give --table or --all, not both")
    from boreal_cli.zero_etl import integrations
    from boreal_cli.zero_etl.session import connected

    with connected(place_of(data_dir)) as session:
        integrations.refresh(session, session.find(name), tables, everything=everything)


@integration.command()
@data_dir_option
@_NAME
@click.option("--yes", is_flag=True, help="Do not ask; for scripts.")
@_NO_WAIT
def drop(data_dir: Path, name: str | None, yes: bool, no_wait: bool) -> None:
    """End an integration. What it has replicated stays in the target. Asks first."""
    from boreal_cli.zero_etl import integrations
    from boreal_cli.zero_etl.session import connected

    with connected(place_of(data_dir)) as session:
        integrations.drop(session, session.find(name), ask=not yes, wait=not no_wait)


@click.group(cls=Verbs)
def warehouse() -> None:
    """Query the warehouse, which `boreal integration create` fills."""


@warehouse.command()
@data_dir_option
@click.argument("statement", required=False)
@click.option("-f", "--file", type=click.File("rb"), help="Read the statement from this file.")
@click.option(
    "--database",
    metavar="NAME",
    callback=not_empty,
    help="[default: the only replicated one, else dev]",
)
@click.option(
    "--workgroup", metavar="NAME", callback=not_empty, help="[default: the only one, else default]"
)
@click.option("--csv", "as_csv", is_flag=True, help="With a header. Only NULL is an empty field.")
@click.option("--json", "as_json", is_flag=True, help="For programs; see below.")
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
    """Run one statement, from the argument, a file or standard input. Ctrl-C cancels it.

    The engine is DuckDB, and common Redshift SQL is translated. The exit code is 1 if the
    statement fails. With --control it needs the variables of that cluster's aws.env.

    \b
    --json prints one object:
      columns  name and type of each
      rows     each a list of values. Decimals, dates, NaN and the infinities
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
    """Show or change the limits on memory, time and disk. A change restarts the warehouse.

    NAME=default restores a default. This works on this machine's fleets only.
    """
    from boreal_cli.zero_etl.limits import run

    place = place_of(data_dir)
    if not isinstance(place, ClusterConfig):
        raise BadUsage("in containers the limits are variables, such as BOREAL_MEMORY_MIB")
    run(place.fleet.directory, assignments)
