"""Passes the rules for what Aurora rejects to Boreal's extension, whose `like_aurora.c` applies
them.
"""

from __future__ import annotations

from collections.abc import Mapping

from boreal.engines.differences.model import Refusal, in_force
from boreal.engines.differences.postgres_refusals import REFUSALS


def settings(chosen: Mapping[str, str], *, like_aurora: bool) -> dict[str, str]:
    """Return the extension's settings for `--like-aurora`, and for the operations to reject as
    Aurora does, given the user settings `chosen`.
    """
    return {
        "boreal.like_aurora": "on" if like_aurora else "off",
        "boreal.aurora_refusals": "\n".join(map(_line, in_force(REFUSALS, chosen))),
    }


def _line(refusal: Refusal) -> str:
    scope = ("only", *refusal.objects) if refusal.objects else ("except", *refusal.exceptions)
    remedy = (
        f"To allow it, set the parameter {refusal.unless} and restart."
        if refusal.unless
        else "A cluster that is created with --no-like-aurora allows it."
    )
    return "|".join((refusal.rule, refusal.code, refusal.message, remedy, *scope))
