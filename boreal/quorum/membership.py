"""Membership epochs: replacing one member of a protection group by another."""

from __future__ import annotations

from collections.abc import Mapping

from boreal.quorum.rule import QuorumRule
from boreal.types import NodeName

Members = Mapping[NodeName, int]
"""The members of a protection group, each with the membership epoch at which it joined."""


def epoch_of(members: Members) -> int:
    """The membership epoch of a list of members."""
    return max(members.values(), default=0)


def departed(before: Members, after: Members) -> set[NodeName]:
    """The members of `before` whose answers no longer count under `after`.

    That includes a node that has left and joined again: it has another copy now.
    """
    return {name for name, since in before.items() if after.get(name) != since}


def barrier_quorum(rule: QuorumRule, *, replacing: bool) -> int:
    """How many of the other members a rejoin barrier is taken from.

    `replacing`: a predecessor may still answer, and must not help a stale writer to a lease.
    """
    return rule.write if replacing else rule.read
