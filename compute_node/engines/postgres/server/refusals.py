"""Passes the rules for what Aurora rejects to Boreal's extension, whose `like_aurora.c` applies
them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from boreal.engines.differences.model import OPT_OUT, Refusal, in_force
from boreal.engines.differences.postgres_refusals import REFUSALS


def settings(chosen: Mapping[str, str], advice: Callable[[str], str] = str) -> dict[str, str]:
    """Return the extension's setting that lists Aurora's refusals under the `chosen` settings.

    `advice` completes the commands in their remedies.
    """
    lines = "\n".join(map(_line, in_force(REFUSALS, chosen)))
    return {"boreal.aurora_refusals": advice(lines)}


def _line(refusal: Refusal) -> str:
    scope = ("only", *refusal.objects) if refusal.objects else ("except", *refusal.exceptions)
    remedy = (
        f"To allow it, set the parameter {refusal.unless} and restart."
        if refusal.unless
        else OPT_OUT
    )
    return "|".join((refusal.rule, refusal.code, refusal.message, remedy, *scope))
