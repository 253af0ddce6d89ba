"""The verb `import`, which migrates an existing database into Boreal."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from boreal.client.durations import Duration
from boreal.command_line.given_options import not_empty, on_command_line
from boreal.command_line.new_cluster_options import (
    imported_cluster_options,
    server_options,
)
from boreal.errors import BadUsage
from boreal.names import ENGINE_TITLES, ENVIRONMENT_PREFIX, check_name
from boreal.system import user_text
from boreal.system.advice import selected
from boreal_cli.common import data_dir_option, place_of
from boreal_cli.version_options import untested_option

if TYPE_CHECKING:
    from boreal.operations.new_cluster import NewCluster

_ONLY_AT_BEGIN = (
    "check",
    "method",
    "engine",
    "engine_version",
    "like_aurora",
    "port",
    "capacity",
    "pause_after",
    "encrypt",
    "retention",
)
_engine_option = click.option(
    "--engine",
    type=click.Choice(list(ENGINE_TITLES)),
    help="Name the engine of an SQL script that has no dump header.  [default: detected from "
    "the script's syntax, otherwise postgres]",
)


@click.command("import")
@data_dir_option
@click.argument("name")
@click.option(
    "--from",
    "source",
    default="",
    metavar="URL|PATH",
    callback=not_empty,
    help="Import from this file, directory or running server. A server's URL is "
    "postgresql://USER@HOST/DATABASE or mysql://USER@HOST.",
)
@click.option(
    "--method",
    type=click.Choice(["auto", "physical", "logical"]),
    default="auto",
    show_default=True,
    help="Choose how to copy a running PostgreSQL server. `physical` copies the whole server "
    "with a base backup and WAL. `logical` copies one database with SQL and logical "
    "replication. `auto` chooses according to the check of the source.",
)
@server_options(_engine_option, has_locale=False)
@untested_option
@click.option(
    "--check",
    is_flag=True,
    help="Only list what would prevent the import or would not be imported.",
)
@click.option(
    "--verify",
    is_flag=True,
    help="Compare all tables with the source, while writes to the source continue.",
)
@click.option(
    "--finish",
    is_flag=True,
    help="Cut over to the new cluster. Stop the writes to the source first.",
)
@click.option(
    "--abort",
    is_flag=True,
    help="Cancel the import, clean up the source, and delete the new cluster.",
)
@click.option(
    "--wait",
    type=Duration(bare_seconds=True),
    default=60,
    show_default=True,
    metavar="TIME",
    help="With --finish, wait this long for writes to the source to stop and for the last of "
    "them to be replicated. A number without a unit means seconds.",
)
@imported_cluster_options
@click.option(
    "--master-password-file",
    type=click.Path(path_type=Path, dir_okay=False, exists=True),
    envvar=f"{ENVIRONMENT_PREFIX}_MASTER_PASSWORD_FILE",
    help="Read the master user's password from this file, which is required with --control. "
    "You can also set $BOREAL_MASTER_PASSWORD_FILE.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def import_(
    *,
    data_dir: Path,
    name: str,
    source: str,
    method: str,
    allow_untested: bool,
    check: bool,
    verify: bool,
    finish: bool,
    abort: bool,
    wait: int,
    new: NewCluster,
    master_password_file: Path | None,
    yes: bool,
    as_json: bool,
) -> None:
    """Import an existing database into a new cluster, from a running server or from files.

    NAME is the name of the new cluster. The command first checks the source, and lists anything
    that would not be imported. After copying a running server, the cluster keeps replicating its
    changes until you run the command with --finish.

    Without options, the command shows the stage and the replication lag of an unfinished import.
    See `boreal docs import`.

    \b
    Examples:
      boreal import shop --from shop.dump
      boreal import shop --from postgresql://admin@db.example.com/shop
      boreal import shop --finish
    """
    from boreal_cli.imports.command import Command
    from boreal_cli.summary import Terminal
    from data_import.destination import Destination
    from data_import.progress import reporting_to
    from data_import.source import Method

    check_name(name)
    selected.set(replace(selected.get(), cluster=name))
    if finish and abort:
        raise BadUsage("say --finish or --abort, not both")
    if verify and (finish or abort):
        raise BadUsage("--verify is a step of its own; run it before --finish")
    begins = bool(source) and not (verify or finish or abort)
    context = click.get_current_context()
    for option in _ONLY_AT_BEGIN:
        if not begins and on_command_line(context, option):
            raise BadUsage(
                f"--{option.replace('_', '-')} is for the start of an import, with --from"
            )
    password = user_text.read_password(master_password_file) if master_password_file else ""
    destination = Destination(place=place_of(data_dir), name=name, master_password=password)
    command = Command(destination=destination, given=source, yes=yes, as_json=as_json)
    context.with_resource(reporting_to(Terminal(err=as_json)))
    if begins:
        command.begin(new, Method(method), allow_untested=allow_untested, check_only=check)
    elif verify:
        command.verify(wait)
    elif finish:
        command.finish(wait)
    elif abort:
        command.abort()
    else:
        command.status()
