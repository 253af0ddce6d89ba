"""The options that say how closely private endpoints follow Aurora's."""

from __future__ import annotations

import click

from boreal.client.durations import Timeout

stale_dns_option = click.option(
    "--stale-dns",
    type=Timeout(),
    default="5",
    help="How long the writer endpoint leads to a former writer that has become a reader.  "
    "[default: 5s]",
)
silent_option = click.option(
    "--silent",
    is_flag=True,
    help="Send the sessions of a killed or frozen writer no further packet, instead of closing "
    "them.",
)
