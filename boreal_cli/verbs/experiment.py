"""The verbs `experiment` and `rehearse`, which pass their arguments on to the lab's program."""

from __future__ import annotations

import os
import sys
from typing import NoReturn

import click

from boreal_launcher import AS_MODULE

_PASS_THROUGH = {
    "ignore_unknown_options": True,
    "allow_interspersed_args": False,
    "help_option_names": [],  # `--help` is for the lab, too
}


@click.command(context_settings=_PASS_THROUGH)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def experiment(arguments: tuple[str, ...]) -> None:
    """Run fault-injection experiments and check their results."""
    _become("lab", arguments)


@click.command(context_settings=_PASS_THROUGH)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def rehearse(arguments: tuple[str, ...]) -> None:
    """Test whether your application recovers from Aurora's failovers."""
    _become("lab.rehearse", arguments)


def _become(module: str, arguments: tuple[str, ...]) -> NoReturn:
    program = (*AS_MODULE, module, *arguments)
    os.execv(sys.executable, program)  # noqa: S606 - it takes over
