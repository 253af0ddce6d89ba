"""The options that say where `boreal serve` listens."""

from __future__ import annotations

from dataclasses import dataclass

import click

from boreal.command_line.option_groups import option_group
from boreal.local import cluster
from boreal.local.exposure import EVERY_INTERFACE
from boreal.names import HOST

_PORT = click.IntRange(1, 65535)


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenOptions:
    """The host and the ports of `boreal serve`.

    A field's name is also that of its environment variable, such as $BOREAL_AWS_PORT.
    """

    host: str
    advertise: str
    port: int | None
    """The port of the writer endpoint."""
    instance_ports: str
    aws_port: int
    health_port: int
    console_port: int | None
    rehearsal_port: int | None
    """The port of the rehearsal writer endpoint. The reader endpoint has the next port."""


listen_options = option_group(
    "at",
    ListenOptions,
    click.option(
        "--host",
        default=HOST,
        show_default=True,
        help=f"Listen on this address. Use {EVERY_INTERFACE} to accept connections from other "
        "machines; only the SQL connections use TLS.",
    ),
    click.option(
        "--advertise",
        default="",
        metavar="HOST",
        help="Use this host name in the endpoints that the AWS API reports, and in the "
        f"certificates.  [default: {HOST}]",
    ),
    click.option(
        "--port",
        type=_PORT,
        help="Use this port for the writer endpoint. The reader endpoint and additional clusters "
        "use the following ports.  [default: the previous value, initially "
        f"{cluster.POSTGRES_PORT}]",
    ),
    click.option(
        "--instance-ports",
        default="",
        metavar="FIRST-LAST",
        help="Expose the first cluster's instances on this range of ports: db-1 on the first "
        "port, db-2 on the second, and so on.  [default: none]",
    ),
    click.option(
        "--aws-port",
        type=_PORT,
        default=7300,
        show_default=True,
        help="Serve the AWS API on this port.",
    ),
    click.option(
        "--health-port",
        type=_PORT,
        default=9101,
        show_default=True,
        help="Serve the HTTP health checks /ready and /alive on this port.",
    ),
    click.option(
        "--console-port",
        type=_PORT,
        help="Serve the web console on this port.  [default: no console]",
    ),
    click.option(
        "--rehearsal-port",
        type=click.IntRange(1, 65534),
        help="Also serve the first cluster on this port, through a writer endpoint that behaves "
        "like that of `boreal exec --addresses`. The matching reader endpoint uses the next "
        "port. --stale-dns and --silent apply to these two endpoints.  [default: none]",
    ),
)
