"""The options of `boreal create`, which `rehearse`, `exec --throwaway` and `import` share."""

from __future__ import annotations

from inspect import signature
from typing import TYPE_CHECKING

import click

from boreal.client.durations import Duration
from boreal.command_line.backup_options import retention_option
from boreal.command_line.capacity_options import capacity_option
from boreal.command_line.given_options import on_command_line, was_named
from boreal.command_line.option_groups import Decorator, option_group
from boreal.engines import POSTGRES, lookup, majors
from boreal.errors import BadUsage
from boreal.model.capacity import CapacityRange
from boreal.names import ENGINE_TITLES
from boreal.operations.server_options import ServerOptions

if TYPE_CHECKING:
    from boreal.operations.new_cluster import NewCluster

_PAUSE_S = 300
_NEWEST_BUILD = majors.MAJORS[max(majors.MAJORS)].bundled

_version_option = click.option(
    "--engine-version",
    metavar="MAJOR",
    help="Run this major version of PostgreSQL in a new cluster; Boreal supports "
    f"{majors.LISTED}. For PostGIS, name a build such as {_NEWEST_BUILD}+postgis. For MySQL, "
    "name the version of Aurora whose SQL it accepts: 3, a release such as 3.08.2, or 8.4.  "
    f"[default: {majors.DEFAULT.number}, or 8.4]",
)
_locale_option = click.option(
    "--locale",
    metavar="NAME",
    help="Sort text by this locale in a new PostgreSQL cluster.  [default: Aurora's en_US.UTF-8]",
)
_like_aurora_option = click.option(
    "--like-aurora/--no-like-aurora",
    default=None,
    help="Choose whether the cluster refuses what Aurora refuses, or only logs it. This is the "
    "setting boreal.like_aurora. `boreal up` also makes it the default for new clusters.  "
    "[default: the fleet's, initially --like-aurora]",
)
port_option = click.option(
    "--port",
    type=click.IntRange(1, 65534),
    help="Use this port for the new cluster's writer endpoint.",
)
pause_option = click.option(
    "--pause-after",
    type=Duration(bare_seconds=True),
    default=_PAUSE_S,
    show_default=True,
    metavar="TIME",
    help="Stop the cluster's instances after it has had no connections for this long; the "
    "next connection starts them again. Give a duration such as 10min, a number of "
    "seconds, or 0 or `never` to keep them running. The default does not apply if "
    "--capacity has a minimum above 0. With the Docker runtime, it applies only if that "
    "minimum is 0.",
)
_encrypt_option = click.option(
    "--encrypt",
    is_flag=True,
    help="Encrypt the cluster's volume at rest. Its clones are encrypted too.",
)
_engine_option = click.option(
    "--engine",
    type=click.Choice(list(ENGINE_TITLES)),
    help="Run this database engine. PostgreSQL and MySQL clusters can share one fleet.  "
    f"[default: {POSTGRES}]",
)
_setting_option = click.option(
    "--setting",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="Create the cluster with this server setting. You can repeat this option. MySQL's "
    "lower_case_table_names cannot be changed later.",
)


def pause_with(capacity: CapacityRange | None, pause_after_s: int) -> int | None:
    """The idle seconds after which a cluster pauses; 0 for never, None for the runtime's default.

    As on Aurora, a cluster with a minimum capacity above 0 pauses only if --pause-after is given.
    """
    if was_named(click.get_current_context(), "pause_after"):
        return pause_after_s
    return 0 if capacity and capacity.min_acu else None


def server_options(engine_option: Decorator, *, has_locale: bool = True) -> Decorator:
    """Make the decorator that gives a verb `server`, a `ServerOptions`.

    The help of --engine differs from verb to verb, so the caller declares that option.
    """
    locale = [_locale_option] if has_locale else []
    options = (engine_option, _version_option, *locale, _like_aurora_option)
    return option_group("server", ServerOptions, *options)


def _new_cluster(
    *,
    port: int | None,
    capacity: CapacityRange | None,
    pause_after: int,
    encrypt: bool,
    retention: int | None,
    server: ServerOptions,
    settings: tuple[str, ...] = (),
) -> NewCluster:
    from boreal.operations.new_cluster import NewCluster

    return NewCluster(
        port=port,
        capacity=capacity,
        pause_after_s=pause_with(capacity, pause_after),
        encrypt=encrypt,
        retention_days=retention,
        server=server,
        settings=lookup(server.engine or POSTGRES).settings.parse(settings) if settings else {},
    )


_SHARED = (port_option, capacity_option(), pause_option, _encrypt_option, retention_option)
new_cluster_options = option_group(
    "new", _new_cluster, *_SHARED, server_options(_engine_option), _setting_option
)
"""The decorator that gives a verb `new`, a `NewCluster`."""
imported_cluster_options = option_group("new", _new_cluster, *_SHARED)
"""The decorator that gives `import` its `NewCluster`. `server_options` must stand above it."""


def refuse_new_cluster_options(remedy: str, *, but: tuple[str, ...] = ()) -> None:
    """Raise BadUsage if the command line has an option for a new cluster, other than the parameters
    named in `but`.
    """
    context = click.get_current_context()
    members = {*signature(_new_cluster).parameters, *signature(ServerOptions).parameters}
    for option in context.command.params:
        name = option.name or ""
        if name in members and name not in but and on_command_line(context, name):
            raise BadUsage(f"{option.opts[0]} is for a new cluster; {remedy}")
