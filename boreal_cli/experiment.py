"""`boreal experiment`: becomes `python -m lab`, a program of its own with its own verbs."""

from __future__ import annotations

import os
import sys

import click


@click.command(
    context_settings={
        "ignore_unknown_options": True,
        "allow_interspersed_args": False,
        "help_option_names": [],  # `--help` is for it, too
    }
)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def experiment(arguments: tuple[str, ...]) -> None:
    """Run fault-injection experiments: a file says what is done and what must hold."""
    program = (sys.executable, "-P", "-m", "lab", *arguments)
    os.execv(sys.executable, program)  # noqa: S606 - it takes over
