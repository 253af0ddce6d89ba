"""Passes several of a command's options to it as one value."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import wraps
from typing import Any

type Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]


def option_group(name: str, build: Callable[..., object], *options: Decorator) -> Decorator:
    """Make a decorator that adds `options` to a command, which gets them as one parameter, `name`.

    `build`, usually a dataclass, makes that value. It takes each of the command's parameters that
    has the name of one of its own, so also an option that `--help` lists in another place, or a
    group whose decorator stands above this one. Its other parameters keep their defaults.
    """

    def decorate(command: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(command)
        def run(*arguments: Any, **given: Any) -> Any:
            members = given.keys() & inspect.signature(build).parameters
            group = build(**{member: given.pop(member) for member in members})
            return command(*arguments, **given, **{name: group})

        decorated: Callable[..., Any] = run
        for option in reversed(options):
            decorated = option(decorated)
        return decorated

    return decorate
