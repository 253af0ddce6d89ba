"""Shared by all verbs: the options that select a cluster, error display, and the help listing."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import wraps
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from boreal.client.notes import show_note
from boreal.errors import BadUsage, BorealError, Internal
from boreal.local import cluster
from boreal.names import EXEC_CLUSTER_VARIABLE
from boreal.operations import interrupt
from boreal.operations.printable import printable
from boreal_cli.local_verbs import LOCAL_VERBS

if TYPE_CHECKING:
    from boreal.client.control import Place, RemoteCluster
    from boreal.rpc.identity import Identity

_WHOLE_SUMMARY = 1000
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


class _Refusal(click.ClickException):
    """A BorealError, shown as its message without a traceback."""

    def __init__(self, error: BorealError) -> None:
        super().__init__(error.message)

    def show(self, file: IO[Any] | None = None) -> None:
        """Print the error's message on standard error."""
        click.secho("error: ", fg="red", bold=True, nl=False, err=True, file=file)
        click.echo(self.message, err=True, file=file)


class _Misuse(_Refusal):
    """A usage error: exit code 2."""

    exit_code = click.UsageError.exit_code


def _show_note(text: str) -> None:
    click.secho(f"  note: {printable(text)}", fg="yellow", err=True)


class Verbs(click.Group):
    """A command group that prints errors without a traceback, and lists verbs in order of use."""

    def __init__(
        self, *arguments: Any, sections: Mapping[str, Iterable[str]] | None = None, **options: Any
    ) -> None:
        """Create the group. `sections` has the names that `--help` lists under each title."""
        super().__init__(*arguments, **options)
        self._section_of = {x: title for title, names in (sections or {}).items() for x in names}

    def invoke(self, ctx: click.Context) -> Any:
        """Run the verb."""
        show_note.set(_show_note)
        try:
            return super().invoke(ctx)
        except BadUsage as error:
            raise _Misuse(error) from error
        except BorealError as error:
            raise _Refusal(error) from error
        except OSError as error:
            if error.errno == errno.EPIPE:  # click handles a closed pipe
                raise
            what = f"{error.filename}: {error.strerror}" if error.filename else str(error)
            raise _Refusal(Internal(what)) from error
        except KeyboardInterrupt as error:
            given = error.message if isinstance(error, interrupt.Interrupted) else "interrupted"
            click.echo(f"\n{given}", err=True)
            ctx.exit(interrupt.EXIT_CODE)

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        """The names of the verbs, in the order of their definition."""
        return list(self.commands)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        """List the verbs by section, each with its whole summary, which click would cut off."""
        sections: dict[str, list[tuple[str, str]]] = {}
        width = max(map(len, self.commands), default=0)
        for name, verb in self.commands.items():
            row = (name.ljust(width), verb.get_short_help_str(_WHOLE_SUMMARY))
            sections.setdefault(self._section_of.get(name, "Commands"), []).append(row)
        for title, rows in sections.items():
            with formatter.section(title):
                formatter.write_dl(rows)


class ListByDefault(Verbs):
    """A command group that runs `list` if no subcommand is named.

    Options may come before the subcommand, too.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, with the subcommand moved to the front, or `list` if there is
        none.
        """
        valued = {
            name
            for command in self.commands.values()
            for option in command.params
            if isinstance(option, click.Option) and not option.is_flag
            for name in option.opts
        }
        for at, word in enumerate(args):
            if not word.startswith("-") and (at == 0 or args[at - 1] not in valued):
                return super().parse_args(ctx, [word, *args[:at], *args[at + 1 :]])
        wants_help = not set(ctx.help_option_names).isdisjoint(args)
        return super().parse_args(ctx, ["--help"] if wants_help else ["list", *args])


def was_named(context: click.Context, option: str) -> bool:
    """Whether an option was given, on the command line or by the environment."""
    given = (ParameterSource.COMMANDLINE, ParameterSource.ENVIRONMENT)
    return context.get_parameter_source(option) in given


def on_command_line(context: click.Context, option: str) -> bool:
    """Whether an option was given on the command line."""
    return context.get_parameter_source(option) is ParameterSource.COMMANDLINE


def not_empty(context: click.Context, option: click.Parameter, value: str | None) -> str | None:
    """Refuse an option that was given as '': an unset shell variable must not mean the default."""
    if value == "" and on_command_line(context, option.name or ""):
        raise click.BadParameter("it is empty; give a name, or leave the option out")
    return value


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
