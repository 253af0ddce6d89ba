"""The `boreal` command's global options and its list of verbs."""

from __future__ import annotations

from collections import UserDict
from importlib import import_module
from pathlib import Path
from typing import Any

import click

from boreal import __version__
from boreal.command_line.given_options import on_command_line
from boreal.command_line.groups import Verbs
from boreal.errors import BadUsage
from boreal.names import ENVIRONMENT_PREFIX
from boreal_cli.common import GlobalOptions
from boreal_cli.local_verbs import LOCAL_VERBS

SECTIONS = {
    "Start and stop": {
        "up": "fleet.up",
        "serve": "serve.serve",
        "down": "fleet.down",
        "delete": "fleet.delete",
        "wait": "instances.wait",
    },
    "Connect": {
        "psql": "sql.psql",
        "pg_dump": "sql.pg_dump",
        "pg_restore": "sql.pg_restore",
        "pgbench": "sql.pgbench",
        "pg_repack": "sql.pg_repack",
        "mysql": "sql.mysql",
        "mysqldump": "sql.mysqldump",
        "dsn": "sql.dsn",
        "exec": "exec.exec_",
        "aws-env": "aws.aws_env",
        "console": "console.console",
    },
    "Observe": {
        "status": "inspect.status",
        "top": "top.top",
        "events": "inspect.events",
        "logs": "processes.logs",
        "cost": "cost.cost",
        "verify": "inspect.verify",
    },
    "Instances": {
        "add-reader": "instances.add_reader",
        "remove-reader": "instances.remove_reader",
        "failover": "instances.failover",
        "capacity": "capacity.capacity",
        "settings": "settings.settings",
        "engines": "upgrades.engines",
        "upgrade": "upgrades.upgrade",
        "maintenance": "upgrades.maintenance",
        "blue-green": "blue_green.blue_green",
    },
    "Clusters": {
        "clusters": "clusters.clusters",
        "create": "clusters.create",
        "clone": "clusters.clone",
        "drop": "clusters.drop",
        "quota": "quota.quota",
    },
    "History and backups": {
        "history": "clusters.history",
        "backtrack": "clusters.backtrack",
        "snapshot": "clusters.snapshot",
        "restore": "clusters.restore",
        "backups": "backups.backups",
    },
    "Import and replication": {
        "import": "imports.import_",
        "global": "regions.global_",
        "integration": "zero_etl.integration",
        "warehouse": "zero_etl.warehouse",
    },
    "Inject faults": {
        "kill": "processes.kill",
        "pause": "processes.pause",
        "resume": "processes.resume",
        "restart": "processes.restart",
        "experiment": "experiment.experiment",
        "rehearse": "experiment.rehearse",
    },
    "Administer the fleet": {
        "storage": "storage.storage",
        "recover": "recover.recover",
        "rotate-key": "master_key.rotate_key",
        "certificates": "processes.certificates",
        "aws-keys": "aws.aws_keys",
        "health": "processes.health",
    },
    "Get help": {"docs": "docs.docs"},
}
"""The verbs by their heading in `--help`: each one's name, and where in `verbs/` it is defined."""
_LOCAL_VERB_NAMES = ", ".join(LOCAL_VERBS)


class _LazyVerbs(UserDict[str, Any]):
    """The verbs by name. Each is imported on first use, so that a run loads only its own."""

    def __getitem__(self, name: str) -> Any:
        if isinstance(verb := self.data[name], str):
            module, attribute = verb.split(".")
            return getattr(import_module(f"boreal_cli.verbs.{module}"), attribute)
        return verb


@click.group(
    cls=Verbs,
    commands=_LazyVerbs(item for verbs in SECTIONS.values() for item in verbs.items()),
    sections=SECTIONS,
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__)
@click.option(
    "--control",
    metavar="HOST:PORT",
    envvar=f"{ENVIRONMENT_PREFIX}_CONTROL",
    help="Manage a remote fleet, such as one in containers, through the control plane at this "
    "address. You can also set $BOREAL_CONTROL. These commands work only locally: "
    f"{_LOCAL_VERB_NAMES}.",
)
@click.option(
    "--tls-dir",
    type=click.Path(path_type=Path, file_okay=False),
    envvar=f"{ENVIRONMENT_PREFIX}_TLS_DIR",
    help="Authenticate to a remote fleet with the ca.crt, tls.crt and tls.key in this "
    "directory. You can also set $BOREAL_TLS_DIR.",
)
@click.option(
    "--insecure",
    is_flag=True,
    envvar=f"{ENVIRONMENT_PREFIX}_INSECURE",
    help="Connect to a remote fleet that runs without TLS. You can also set $BOREAL_INSECURE.",
)
@click.pass_context
def main(context: click.Context, control: str | None, tls_dir: Path | None, insecure: bool) -> None:
    """Boreal is a database like Amazon Aurora, for your laptop, CI or classroom.

    It runs stock PostgreSQL or MySQL on six storage nodes, with readers, failover, clones and
    Aurora's AWS API.

    A cluster is a database with a writer instance and optional reader instances. A fleet is a set
    of storage nodes, their control plane, and all the clusters that they serve. `boreal up` creates
    a fleet with a first cluster, which is named `main`.

    \b
    Examples:
      boreal up
      boreal psql
      boreal clone --help
      boreal docs quickstart
    """
    verb = context.invoked_subcommand or ""
    if on_command_line(context, "control") and verb in LOCAL_VERBS:
        raise BadUsage(
            f"`boreal {verb}` works on this machine's clusters; leave out --control. "
            f"{LOCAL_VERBS[verb]}"
        )
    context.obj = GlobalOptions(control=control, tls_dir=tls_dir, insecure=insecure)


if __name__ == "__main__":
    main()
