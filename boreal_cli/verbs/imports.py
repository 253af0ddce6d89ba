"""The verb that moves an existing database in."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Duration
from boreal.errors import BadUsage
from boreal.model.capacity import CapacityRange
from boreal.names import ENGINE_TITLES, ENVIRONMENT_PREFIX, check_name
from boreal_cli.backup_options import retention_option
from boreal_cli.capacity_options import capacity_option
from boreal_cli.common import data_dir_option, not_empty, on_command_line, place_of
from boreal_cli.verbs.clusters import encrypt_option, pause_option, pause_with, port_option
from boreal_cli.verbs.fleet import version_option
from boreal_cli.version_options import untested_option

_ONLY_AT_BEGIN = (
    "check",
    "method",
    "engine",
    "engine_version",
    "port",
    "capacity",
    "pause_after",
    "encrypt",
    "retention",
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
    help="A running server (postgresql://USER@HOST/DATABASE, mysql://...), a file or a directory.",
)
@click.option(
    "--method",
    type=click.Choice(["auto", "physical", "logical"]),
    default="auto",
    show_default=True,
    help="For a running PostgreSQL: all of it by base backup and WAL, or one database by SQL.",
)
@click.option(
    "--engine",
    type=click.Choice(list(ENGINE_TITLES)),
    help="For an SQL script without a dump's header.  [default: by its syntax, else postgres]",
)
@version_option
@untested_option
@click.option("--check", is_flag=True, help="Only list what would be refused or left behind.")
@click.option("--verify", is_flag=True, help="Compare all tables with the source; writes go on.")
@click.option("--finish", is_flag=True, help="Cut over, once writes to the source have stopped.")
@click.option("--abort", is_flag=True, help="Clean up the source, and delete the cluster.")
@click.option(
    "--wait",
    type=Duration(bare_seconds=True),
    default=60,
    show_default=True,
    metavar="TIME",
    help="How long --finish waits for writes to stop and for the last of them to arrive.",
)
@port_option
@capacity_option()
@pause_option
@encrypt_option
@retention_option
@click.option(
    "--master-password-file",
    type=click.Path(path_type=Path, dir_okay=False, exists=True),
    envvar=f"{ENVIRONMENT_PREFIX}_MASTER_PASSWORD_FILE",
    help="Holds the master user's password; needed with --control.",
)
@click.option("--yes", is_flag=True, help="Do not ask; for scripts.")
@click.option("--json", "as_json", is_flag=True, help="For programs.")
def import_(
    *,
    data_dir: Path,
    name: str,
    source: str,
    method: str,
    engine: str | None,
    engine_version: str | None,
    allow_untested: bool,
    check: bool,
    verify: bool,
    finish: bool,
    abort: bool,
    wait: int,
    port: int | None,
    capacity: CapacityRange | None,
    pause_after: int,
    encrypt: bool,
    retention: int | None,
    master_password_file: Path | None,
    yes: bool,
    as_json: bool,
) -> None:
    """Move an existing database into a new cluster, from a running server or from files.

    Checks the source first, and lists what would be left behind. The cluster follows a running
    server until --finish. Without options, shows the stage and the lag of an unfinished import.
    """
    from boreal.migration.destination import Destination
    from boreal.migration.progress import reporting_to
    from boreal.migration.source import Method
    from boreal_cli.imports.command import Command
    from boreal_cli.summary import Terminal

    check_name(name)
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
    password = master_password_file.read_text().strip() if master_password_file else ""
    destination = Destination(place=place_of(data_dir), name=name, master_password=password)
    command = Command(destination=destination, given=source, yes=yes, as_json=as_json)
    context.with_resource(reporting_to(Terminal(err=as_json)))
    if begins:
        command.begin(
            method=Method(method),
            engine=engine or "",
            engine_version=engine_version,
            allow_untested=allow_untested,
            check_only=check,
            port=port,
            capacity=capacity,
            pause_after_s=pause_with(capacity, pause_after),
            encrypt=encrypt,
            retention_days=retention,
        )
    elif verify:
        command.verify(wait)
    elif finish:
        command.finish(wait)
    elif abort:
        command.abort()
    else:
        command.status()
