"""Passes the rules for what Aurora rejects to Boreal's extension, whose `like_aurora.c` applies
them.
"""

from __future__ import annotations

from collections.abc import Mapping

from boreal.engines.differences.model import Refusal, in_force
from boreal.engines.differences.postgres_refusals import REFUSALS


def settings(chosen: Mapping[str, str]) -> dict[str, str]:
    """Return the extension's setting that lists Aurora's refusals under the `chosen` settings."""
    return {"boreal.aurora_refusals": "\n".join(map(_line, in_force(REFUSALS, chosen)))}


def _line(refusal: Refusal) -> str:
    scope = ("only", *refusal.objects) if refusal.objects else ("except", *refusal.exceptions)
    remedy = (
        f"To allow it, set the parameter {refusal.unless} and restart."
        if refusal.unless
        else "To allow it here, run `boreal settings boreal.like_aurora=0`."
    )
    return "|".join((refusal.rule, refusal.code, refusal.message, remedy, *scope))
