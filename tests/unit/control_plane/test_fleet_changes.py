"""Goal: a membership change gives up a member only when that is safe, and always comes to an end.

Method: seeded histories of crashes, drains, cancellations and restarts of the control plane, on the
pure rules. Each transition is checked against the nodes' true state. From every prefix of a
history, a restarted control plane with healthy nodes must reach a group without drained members.
"""

from __future__ import annotations

import random
from collections import Counter
from contextlib import suppress
from copy import copy
from dataclasses import replace

import pytest

from boreal.errors import BadUsage, Internal
from control_plane.fleet import changes, placement, replacement
from control_plane.fleet.changes import Action, Transition
from control_plane.fleet.model import Copy, Group, GroupView, Learner, NodeState
from control_plane.fleet.registry import check_transition
from tests.support.control_plane.node_views import fleet_of

VOLUME = "vol"
ZONES = "aAbBcC" + "aAbc" * 2


class World:
    """One group with one volume. `fleet` is what the control plane has heard."""

    def __init__(self):
        self.fleet = fleet_of(ZONES)
        self.group = Group(id="g", members=dict.fromkeys(list(self.fleet)[:6], 0))
        self.down = frozenset()
        self.unfinished = ()
        self.copies = dict.fromkeys(self.group.members, Copy(promised=1))
        self.places = self.kinds()
        self.actions = Counter()
        for name in self.fleet:
            self.report(name)

    def kinds(self):
        return Counter((self.fleet[n].zone, self.fleet[n].keeps_pages) for n in self.group.members)

    def fork(self):
        other = copy(self)
        other.fleet, other.copies, other.actions = dict(self.fleet), dict(self.copies), Counter()
        return other

    def change(self, name, **fields):
        self.fleet[name] = replace(self.fleet[name], **fields)

    def report(self, name):
        """The node works on what its group says, and reports; or it times out."""
        if name in self.down:
            self.change(name, alive=False, lost=True, silent_s=self.fleet[name].silent_s + 250)
            return
        group, since = self.group, self.group.members.get(name)
        if since is not None and since <= group.enforced_epoch:
            self.copies[name] = Copy(promised=1, membership_epoch=group.enforced_epoch)
        elif name in group.followers:
            self.copies[name] = Copy(promised=0, in_progress=True, caught_up=name in self.copies)
        elif name not in group.holders:
            self.copies.pop(name, None)
        held = {VOLUME: self.copies[name]} if name in self.copies else {}
        self.change(name, alive=True, lost=False, silent_s=0.0, copies=held, knows_groups=True)

    def restart(self):
        for name in self.fleet:
            self.change(name, alive=False, lost=False, silent_s=0.0, copies={})

    def tick(self):
        for name, view in self.fleet.items():
            node = replacement.next_state(self.fleet, view, [self.group], self.group.holders, 600)
            if node != view.node:
                self.change(name, node=node)
        view = GroupView(group=self.group, volumes=(VOLUME,), unfinished=self.unfinished)
        step = changes.advance(view, self.fleet)
        if isinstance(step, Transition):
            check_transition(self.group, step.group, {n: v.node for n, v in self.fleet.items()})
            self.check(step)
            self.actions[step.action] += 1
            self.group = step.group
            assert self.kinds() == self.places
            for name in self.group.followers:
                self.change(name, knows_groups=False)

    def check(self, step):
        before, after = self.group, step.group
        if step.action is Action.ANNOUNCE:
            assert self.copies[after.joiner.name].caught_up
            stay = before.members.keys() & after.members.keys()
            counting = sum(self.fleet[name].alive and self.copies[name].sound for name in stay)
            leaving = self.fleet[before.learner.leaving]
            assert counting >= (5 if leaving.is_sound(VOLUME) else 3 + after.joiner.replacing)
        if step.action in {Action.ANNOUNCE, Action.RELAX} and not after.joiner.replacing:
            assert all(self.fleet[name].node.gone for name in after.joiner.predecessors)
        if step.action is Action.FINISH:
            assert before.enforced_epoch == before.epoch
            assert self.copies[before.joiner.name].sound
            assert not self.unfinished
        else:
            assert before.holders - after.holders <= {before.learner and before.learner.name}

    def disturb(self, rng):
        name = rng.choice(sorted(self.group.holders))
        view, chance = self.fleet[name], rng.random()
        if chance < 0.15:
            self.down |= {name}
        elif chance < 0.3:
            self.down -= {rng.choice([name, *sorted(self.down)])}
        elif chance < 0.5:
            with suppress(BadUsage):
                gone = rng.random() < 0.5
                node = replacement.drained(self.fleet, view, [self.group], target="", gone=gone)
                self.change(name, node=node)
        elif chance < 0.55:
            self.change(name, node=replacement.kept(view.node))
        elif chance < 0.6:
            self.restart()
        elif chance < 0.65:
            self.unfinished = () if self.unfinished else ("new",)

    def heal(self):
        self.down, self.unfinished = frozenset(), ()
        self.restart()
        for _ in range(50):
            self.tick()
            taken = self.actions.total()
            for name in self.fleet:
                self.report(name)
            self.tick()
            if self.actions.total() == taken and self.group.step is None:
                return
        pytest.fail(f"it does not come to rest: {self.group}")


def history(seed):
    world, rng = World(), random.Random(seed)
    for _ in range(60):
        world.disturb(rng)
        for name in rng.sample(sorted(world.fleet), 9):
            world.report(name)
        before = world.group
        world.tick()
        if world.group is not before:
            yield world


@pytest.mark.parametrize("seeds", [8, pytest.param(300, marks=pytest.mark.long)])
def test_every_step_is_safe_and_every_prefix_comes_to_an_end(seeds):
    seen = Counter()
    for seed in range(seeds):
        for world in history(seed):
            healed = world.fork()
            healed.heal()
            healed.heal()  # a node that has returned is a spare only after it was emptied
            for name in healed.group.members:
                view = healed.fleet[name]
                assert view.is_sound(VOLUME), seed
                if view.node.state is NodeState.DRAINING:
                    assert not placement.successors(healed.fleet, view, healed.group.members)
            seen |= world.actions
    assert seen.keys() | {Action.RELAX} == set(Action)


def run(world, until):
    for _ in range(30):
        if until(world.group):
            return
        for name in world.fleet:
            world.report(name)
        world.tick()
    pytest.fail(f"stuck at {world.group}")


def drain(world, name, *, gone=False):
    node = replacement.drained(world.fleet, world.fleet[name], [world.group], target="", gone=gone)
    world.change(name, node=node)


def test_a_silent_member_is_replaced_before_a_live_one():
    world = World()
    drain(world, "n0")
    world.down = frozenset({"n2"})
    run(world, lambda group: group.learner)
    assert world.group.learner.leaving == "n0"
    run(world, lambda group: "n0" not in group.members)
    assert "n2" not in world.group.members


def test_replacing_a_destroyed_new_member_keeps_its_live_predecessor_and_that_copy():
    world = World()
    drain(world, "n0")
    run(world, lambda group: group.joiner)
    first = world.group.joiner.name
    world.down = frozenset({first})
    world.report(first)
    drain(world, first, gone=True)
    run(world, lambda group: first not in group.members)
    assert (world.group.joiner.predecessors, world.group.epoch) == (("n0", first), 2)
    assert world.group.joiner.replacing
    assert "n0" in world.copies


def test_a_predecessor_that_is_declared_gone_later_lowers_the_barrier():
    world = World()
    drain(world, "n0")
    run(world, lambda group: group.joiner)
    world.down = frozenset({"n0", world.group.joiner.name})
    world.report("n0")
    drain(world, "n0", gone=True)
    run(world, lambda group: not group.joiner.replacing)


def test_a_copy_from_an_earlier_membership_does_not_finish_the_change():
    world = World()
    drain(world, "n0")
    run(world, lambda group: group.joiner and group.enforced_epoch == group.epoch)
    joiner = world.group.joiner.name
    earlier = Copy(promised=1, membership_epoch=world.group.epoch - 1)
    world.change(joiner, copies={VOLUME: earlier})
    step = changes.advance(GroupView(group=world.group, volumes=(VOLUME,)), world.fleet)
    assert step == changes.Wait(f"{joiner} does not count for {VOLUME} yet")
    world.report(joiner)
    world.tick()
    assert world.group.joiner is None


def test_a_report_from_before_it_was_the_learner_announces_no_node():
    world = World()
    drain(world, "n0")
    run(world, lambda group: group.learner)
    learner = world.group.learner.name
    world.copies[learner] = Copy(promised=0, in_progress=True, caught_up=True)
    world.change(learner, copies={VOLUME: world.copies[learner]}, knows_groups=False)
    world.tick()
    assert world.group.learner
    world.change(learner, knows_groups=True)
    world.tick()
    assert world.group.joiner.name == learner


def test_the_registry_refuses_group_changes_that_break_its_invariants():
    world = World()
    nodes = {name: view.node for name, view in world.fleet.items()}
    swapped = dict.fromkeys(list(nodes)[1:7], 0)
    for wrong in (
        {"members": swapped},
        {"enforced_epoch": 1},
        {"learner": Learner(name="n1", leaving="n0")},
    ):
        with pytest.raises(Internal):
            check_transition(world.group, replace(world.group, **wrong), nodes)
