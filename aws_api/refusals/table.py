"""The whole table of refusals, and the check of a call against its rules."""

from __future__ import annotations

import pkgutil
import re
from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from importlib import import_module
from typing import Any, Final

from aws_api import refusals
from aws_api.refusals import Refusal
from aws_api.refusals.rule import Request, Rule
from aws_api.wire.server import Handler
from aws_api.wire.signature import Caller

_ECHOED_CHARACTERS: Final = 300


@cache
def every() -> tuple[Refusal, ...]:
    """The rows of all modules of this package, in the order of the modules' names."""
    found = pkgutil.iter_modules(refusals.__path__, f"{refusals.__name__}.")
    modules = (import_module(each.name) for each in found)
    return tuple(row for each in modules for row in getattr(each, "REFUSALS", ()))


@lru_cache(maxsize=1024)
def rules_of(service: str, operation: str) -> tuple[Rule, ...]:
    """The rules that apply to an operation."""
    rules = (each for each in every() if isinstance(each, Rule))
    return tuple(each for each in rules if re.fullmatch(each.calls, f"{service}:{operation}"))


def check(request: Request, *, like_aurora: bool) -> None:
    """Raise AwsError for the first rule that a request breaks, or only log it after an opt-out."""
    for rule in rules_of(request.service, request.operation):
        if wrong := rule.when(request):
            message = rule.message.format(str(wrong)[:_ECHOED_CHARACTERS])
            rule.enforce(message, like_aurora=like_aurora)


def checked(service: str, handler: Handler, like_aurora: Callable[[], bool]) -> Handler:
    """Wrap a service's handler in `check`, for rules that need nothing but the request."""

    async def handle(
        operation: str, parameters: dict[str, Any], caller: Caller
    ) -> Mapping[str, Any]:
        request = Request(service=service, operation=operation, parameters=parameters)
        check(request, like_aurora=like_aurora())
        return await handler(operation, parameters, caller)

    return handle
