"""Prints the directory of this user's default fleet, for `make global-up`."""

import click

from boreal.local.cluster import default_data_dir

click.echo(default_data_dir())
