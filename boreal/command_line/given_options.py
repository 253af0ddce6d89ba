"""Tells an option that the user has given from one that has its default."""

from __future__ import annotations

import click
from click.core import ParameterSource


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
