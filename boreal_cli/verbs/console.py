"""The verb that serves the web console."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.command_line.given_options import not_empty, on_command_line
from boreal.errors import BadUsage
from boreal.installation.extras import install_command, wait_for_installation
from boreal.names import HOST
from boreal_cli.common import GlobalOptions, data_dir_option, place_of

_PORT = 7400


@click.command()
@data_dir_option
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=_PORT,
    show_default=True,
    help="Listen on this port; 0 selects a free port.",
)
@click.option(
    "--host",
    default=HOST,
    show_default=True,
    callback=not_empty,
    help="Listen on this address. The console has no TLS, so use an SSH tunnel rather than a "
    "public address to reach it from another machine.",
)
@click.option("--no-open", is_flag=True, help="Print the login link without opening a browser.")
@click.pass_context
def console(context: click.Context, data_dir: Path, port: int, host: str, no_open: bool) -> None:
    """Run the web console until you press Ctrl-C.

    The command prints a login link that can be used once, and opens it in a browser. See
    `boreal docs console`.

    \b
    Examples:
      boreal console
      boreal console --port 8080 --no-open
    """
    import asyncio
    from contextlib import suppress
    from importlib.util import find_spec

    wait_for_installation()
    if find_spec("nicegui") is None:
        raise BadUsage(f"the console needs NiceGUI; install it with: {install_command('console')}")
    from boreal.local.cluster import ClusterConfig
    from boreal.operations.aws import environment
    from boreal_console import server
    from boreal_console.fleet import Setup

    place = place_of(data_dir)
    # The console's commands inherit the environment, so they need only the command line's options.
    named = isinstance(place, ClusterConfig) and on_command_line(context, "data_dir")
    with server.listen(host, port) as listener, suppress(KeyboardInterrupt):
        setup = Setup(
            place=place,
            aws_variables=environment(place),
            before_verb=_global_options(context.find_root()),
            after_verb=("--data-dir", str(data_dir)) if named else (),
        )
        asyncio.run(server.serve(setup, listener, host, click.echo, browse=not no_open))


def _global_options(root: click.Context) -> tuple[str, ...]:
    given: GlobalOptions = root.obj
    options = {
        "control": ("--control", str(given.control)),
        "tls_dir": ("--tls-dir", str(given.tls_dir and given.tls_dir.absolute())),
        "insecure": ("--insecure",),
    }
    return tuple(word for name in options if on_command_line(root, name) for word in options[name])
