"""The simulated control plane: it replaces members, one at a time and for no reason.

It waits for no writer or reader, and decides on reports of any age.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from boreal.quorum import SIX_WAY, barrier_quorum
from boreal.types import NodeName
from tests.support.quorum.copies import Copies
from tests.support.quorum.invariants import Invariants
from tests.support.quorum.parts import Choose, Report, Segment, World, pick
from tests.support.quorum.rules import Rules


class Control:
    """The steps of a membership change: copying, announced, joining, done."""

    def __init__(self, world: World, rules: Rules, invariants: Invariants, copies: Copies) -> None:
        self._world = world
        self._rules = rules
        self._invariants = invariants
        self._copies = copies
        self._reports: dict[NodeName, Report] = {}

    def heartbeat(self, segment: Segment, choose: Choose) -> None:
        """A node learns a version of the group, and reports."""
        if segment.up and not segment.isolated:
            group = self._world.newer_view(segment.group, choose)
            self._reports[segment.name] = self._copies.learn(segment, group)

    def step(self, choose: Choose) -> None:
        """Take the change one step further, or begin one."""
        group = self._world.group
        if group.learner and group.leaving:
            report = self._reports.get(group.learner)
            if not choose(12):
                self._store(learner=None, leaving=None)
            elif report and self._rules.may_announce(group, report):
                self.announce(group.leaving, group.learner, gone=not choose(5))
        elif group.joining is None:
            self._begin(pick(choose, list(group.members)), choose)
        elif not choose(12):
            self._begin(group.joining, choose)
        else:
            self.complete()

    def complete(self) -> None:
        """Enforce an announced change, or end it if the new member counts."""
        group = self._world.group
        report = self._reports.get(group.joining) if group.joining else None
        if group.enforced < group.epoch:
            self._store(enforced=group.epoch)
        elif report and report.counts and report.membership_epoch >= group.epoch:
            self._store(joining=None, replacing=False)

    def _begin(self, leaving: NodeName, choose: Choose) -> None:
        group = self._world.group
        spare = [name for name in self._world.segments if name not in group.members]
        if spare:
            learner = pick(choose, spare)
            self._store(learner=learner, leaving=leaving, learner_version=group.version + 1)

    def announce(self, leaving: NodeName, learner: NodeName, *, gone: bool) -> None:
        """Put the learner in the place of `leaving`."""
        world, group = self._world, self._world.group
        replacing = self._rules.replacing(group, gone=gone)
        # With fewer the new member could never join. Safety does not depend on this.
        if len(set(world.counting()) - {leaving}) < barrier_quorum(SIX_WAY, replacing=replacing):
            return
        members = {name: since for name, since in group.members.items() if name != leaving}
        self._store(
            members=members | {learner: group.epoch + 1},
            epoch=group.epoch + 1,
            with_pages=frozenset(learner if name == leaving else name for name in group.with_pages),
            learner=None,
            leaving=None,
            joining=learner,
            replacing=replacing,
        )
        if gone:  # the operator's word is true; a new machine takes the name
            self._copies.drop(world.segments[leaving])
            world.segments[leaving].group = world.group
        self._invariants.check_members()

    def _store(self, **changes: Any) -> None:
        group = self._world.group
        self._world.groups.append(replace(group, version=group.version + 1, **changes))
