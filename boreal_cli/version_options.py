"""The option of the verbs that bring an engine's version into a fleet."""

from __future__ import annotations

import click

untested_option = click.option(
    "--allow-untested-version",
    "allow_untested",
    is_flag=True,
    help="Accept a newer minor version than Boreal's redo was tested with.",
)
