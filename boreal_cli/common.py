"""Shared by all verbs: the options that select a cluster, and questions to the user."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from boreal.command_line.given_options import not_empty, on_command_line
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.names import EXEC_CLUSTER_VARIABLE
from boreal.system.advice import Selection, selected
from boreal_cli.local_verbs import LOCAL_VERBS

if TYPE_CHECKING:
    from boreal.client.control import Place, RemoteCluster
    from boreal.rpc.identity import Identity

_CLUSTER = "boreal.cluster"


@dataclass(frozen=True, slots=True, kw_only=True)
class GlobalOptions:
    """The options before the verb, which select a remote control plane."""

    control: str | None
    tls_dir: Path | None
    insecure: bool

    def identity(self) -> Identity | None:
        """The client certificate. Raises BadUsage if it was not given, or is unusable."""
        from boreal.rpc.options import identity_of

        return identity_of(self.tls_dir, insecure=self.insecure)


def place_of(data_dir: Path) -> Place:
    """The selected cluster: a remote one if --control is given.

    A --data-dir on the command line overrides $BOREAL_CONTROL.
    """
    return remote_place() or cluster.load(data_dir)


def remote_place() -> RemoteCluster | None:
    """The cluster that --control selects; None for one on this machine."""
    given = _elsewhere()
    if given and given.control:
        from boreal.client.control import RemoteCluster

        name = click.get_current_context().meta.get(_CLUSTER, "")
        return RemoteCluster(control_address=given.control, identity=given.identity(), name=name)
    return None


def place_if_any(data_dir: Path) -> Place | None:
    """The selected cluster, as from `place_of`; None if the directory has no cluster."""
    return place_of(data_dir) if _elsewhere() or (data_dir / "cluster.json").exists() else None


def cluster_option(verb: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--data-dir` and `--cluster` to a verb, which gets the chosen cluster's directory."""

    @wraps(verb)
    def run(*arguments: Any, data_dir: Path, cluster_name: str, **options: Any) -> Any:
        context = click.get_current_context()
        if not (cluster_name or on_command_line(context, "data_dir") or _elsewhere()):
            cluster_name = os.environ.get(EXEC_CLUSTER_VARIABLE, "")
        context.meta[_CLUSTER] = cluster_name
        selected.set(replace(selected.get(), cluster=cluster_name))
        home = data_dir
        if cluster_name and not _elsewhere():
            from boreal.operations.clusters import directory

            home = directory(data_dir, cluster_name)
        return verb(*arguments, data_dir=home, **options)

    option = click.option(
        "--cluster",
        "cluster_name",
        default="",
        metavar="NAME",
        callback=not_empty,
        help="Use this cluster of the fleet.  [default: main, the first cluster]",
    )
    return data_dir_option(option(run))


def _elsewhere() -> GlobalOptions | None:
    """The global options, if they select a remote control plane."""
    context = click.get_current_context()
    parent = context.find_root()
    given: GlobalOptions = parent.obj
    if parent.invoked_subcommand in LOCAL_VERBS:
        return None
    named = on_command_line(parent, "control") or not on_command_line(context, "data_dir")
    return given if given.control and named else None


def _warn_if_control_is_ignored(data_dir: Path) -> None:
    """Warn that a local verb ignores $BOREAL_CONTROL, which the user may believe it follows."""
    context = click.get_current_context()
    root = context.find_root()
    verb = root.invoked_subcommand or ""
    if verb in LOCAL_VERBS and root.obj.control and not on_command_line(context, "data_dir"):
        warning = f"`boreal {verb}` ignores $BOREAL_CONTROL, and works on {data_dir}"
        click.secho(f"warning: {warning}. {LOCAL_VERBS[verb]}", fg="yellow", err=True)


def data_dir_option(verb: Callable[..., Any]) -> Callable[..., Any]:
    """Add the option `--data-dir`, which every verb about a local cluster has."""

    @wraps(verb)
    def run(*arguments: Any, **options: Any) -> Any:
        _warn_if_control_is_ignored(options["data_dir"])
        is_named = on_command_line(click.get_current_context(), "data_dir")
        selected.set(Selection(data_dir=str(options["data_dir"]) if is_named else ""))
        return verb(*arguments, **options)

    return click.option(
        "--data-dir",
        type=click.Path(path_type=Path, file_okay=False),
        envvar="BOREAL_DATA_DIR",
        default=cluster.default_data_dir,
        show_default=str(cluster.default_data_dir()),
        callback=lambda _ctx, _param, path: path.absolute(),
        help="Use the fleet in this directory. You can also set $BOREAL_DATA_DIR.",
    )(run)


def agree_to_slot_loss(operation: str, slots: Sequence[str]) -> None:
    """Name the replication slots that `operation` drops, if any, and ask. Raises BadUsage."""
    from boreal.operations.logical_slots import loss

    if slots and not agrees(f"{loss(operation, slots)} Go on?"):
        raise BadUsage("nothing was changed; answer y, or say --yes in a script")


restart_option = click.option(
    "--yes",
    is_flag=True,
    help="Restart the cluster without asking, if a parameter that Aurora requires needs that.",
)


def agrees(question: str) -> bool:
    """Ask for confirmation. End of input means no."""
    try:
        return click.confirm(question)
    except click.Abort:
        click.echo()
        return False
