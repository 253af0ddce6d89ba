"""Carries out the decisions of `changes` and `replacement`: observes, commits, and notifies."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final, NoReturn

from boreal.concurrency.waiting import until_beat_s
from boreal.errors import BorealError
from boreal.names import REPLICATOR
from boreal.observability import logs
from boreal.types import NodeName
from control_plane.catalog.store import Catalog
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.liveness import Clock
from control_plane.fleet import changes, replacement
from control_plane.fleet.assignments import Assignments
from control_plane.fleet.changes import Action, Transition
from control_plane.fleet.events import FleetEvents
from control_plane.fleet.model import Group, GroupId, GroupView, NodeState, NodeView, Step
from control_plane.fleet.nodes import StorageNodes
from control_plane.fleet.volumes import Family
from control_plane.replication.replicators import Replicators
from control_plane.runtime import Runtime

TICK_S: Final = 1.0
_BUSY_TICK_S: Final = 0.2
_BUSY_S: Final = 15.0
"""How long ticks stay frequent after a step of a protection group's membership change. It is
limited so that a blocked change costs little.
"""
COPIES_AT_ONCE: Final = 4
"""How many groups a node copies at a time, so that its own commits keep their share of its disk."""

_log = logs.Log()


class FleetDriver:
    """Advances the storage nodes' states and the protection groups' membership changes.

    Only it and `Admission` change those. It keeps only timers in memory, which begin again after a
    restart.
    """

    def __init__(
        self,
        catalog: Catalog,
        nodes: StorageNodes,
        replicators: Replicators,
        changed: ChangeSignal,
        clock: Clock,
        replace_after_s: float = replacement.REPLACE_AFTER_S,
    ) -> None:
        """Create the driver. `clock` must not count time in which this process did not run."""
        self._catalog = catalog
        self._nodes = nodes
        self._registry = nodes.registry
        self._replicators = replicators
        self._changed = changed
        self._clock = clock
        self.replace_after_s = replace_after_s
        self.assignments = Assignments(catalog, nodes)
        self.events = FleetEvents(catalog)
        self.waiting: Mapping[GroupId, str] = {}
        """What each protection group's membership change was waiting for at the last tick."""
        self.transitions: Counter[Action] = Counter()
        """How many steps of membership changes were taken since this process started, by kind."""
        self._lost_at: dict[NodeName, tuple[float, int]] = {}
        """When each silent node was first seen lost, and how many heartbeats it had sent."""
        self._announced_at: dict[GroupId, float] = {}
        self._busy_until = self._clock()
        self._woken = asyncio.Event()
        self._registry.on_change = self._tell_clusters
        self._registry.adopt(catalog.volumes.families)

    async def run(self, runtime: Runtime) -> NoReturn:
        """Tick until cancelled, and have the runtime clean up after removed nodes."""
        problem, cleaned = "", list[NodeName]()
        while True:
            self._woken.clear()
            pause_s = TICK_S
            try:
                pause_s = _BUSY_TICK_S if self.tick() else until_beat_s(TICK_S)
                nodes = self._registry.nodes.values()
                removed = [node.name for node in nodes if node.state is NodeState.REMOVED]
                if removed and removed != cleaned:
                    await runtime.remove_storage_nodes(removed)
                problem, cleaned = "", removed
            except Exception as error:  # noqa: BLE001 - failovers must go on
                why = str(error) if isinstance(error, BorealError) else repr(error)
                if why != problem:
                    _log.error("cannot manage the storage nodes", why=why)
                problem = why
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._woken.wait()

    def wake(self) -> None:
        """Have the next tick come at once."""
        self._woken.set()

    def tick(self) -> bool:
        """Take one step for each node and each group; return whether more is to be expected."""
        self._registry.adopt(self._catalog.volumes.families)
        if unused := self._registry.groups.keys() - self._catalog.volumes.families.keys():
            self._registry.save(deleted=unused)
        fleet = self.fleet()
        if self._advance_nodes(fleet):
            fleet = self.fleet()
        self._advance_groups(fleet)
        self._catalog.forget_dropped(self._nodes.may_hold)
        return bool(self.waiting) and self._clock() < self._busy_until

    def fleet(self) -> dict[NodeName, NodeView]:
        """Return the present view of every storage node, by name."""
        now, fleet = self._clock(), self._nodes.views()
        for name, view in fleet.items():
            report, heartbeats = self._nodes.report(name), self._nodes.heartbeats[name]
            # After an outage the nodes come back one by one, and each gets its full time.
            if not view.lost or replacement.outage_reason(fleet, view):
                self._lost_at.pop(name, None)
            elif name not in self._lost_at or self._lost_at[name][1] != heartbeats:
                self._lost_at[name] = now, heartbeats
            fleet[name] = replace(
                view,
                silent_s=now - self._lost_at[name][0] if name in self._lost_at else 0.0,
                knows_groups=report is not None
                and report.groups_version == self.assignments.groups_version(name),
            )
        return fleet

    def group_view(self, group: Group) -> GroupView:
        """Return the present view of a protection group and of the clusters that use it."""
        family = self._catalog.volumes.families.get(group.id) or Family()
        view = GroupView(
            group=group, volumes=tuple(family.complete), unfinished=tuple(family.unfinished)
        )
        unaware = set[str]()
        for entry in self._catalog.entries_of(group.id):
            name, service = entry.spec.name, entry.service
            if group.step is Step.ANNOUNCED:
                unaware.update(
                    f"{each} of {name}" for each in service.instances.unaware_of(group.epoch)
                )
                if self._replicators.lag_behind(entry.spec.uid, group.epoch):
                    unaware.add(f"the {REPLICATOR}")
        now = self._clock()
        return replace(
            view,
            unaware=tuple(sorted(unaware)),
            announced_s=now - self._announced_at.get(group.id, now),
        )

    def _advance_nodes(self, fleet: Mapping[NodeName, NodeView]) -> bool:
        """Store the next state of each storage node; return whether any has changed."""
        holders: set[NodeName] = set()
        if any(view.node.state is NodeState.DRAINING for view in fleet.values()):
            holders = holders.union(*(group.holders for group in self._registry.groups.values()))
        changed = []
        for name, view in fleet.items():
            groups = self._registry.groups_of(name)
            node = replacement.next_state(fleet, view, groups, holders, self.replace_after_s)
            if node != view.node:
                changed.append(node)
        if changed:
            self._registry.save(nodes=changed)
        for node in changed:
            before = fleet[node.name].node.state.value
            _log.info("storage node changes", node=node.name, was=before, now=node.state.value)
        return bool(changed)

    def _advance_groups(self, fleet: dict[NodeName, NodeView]) -> None:
        """Take the next step of each group's membership change.

        All steps of a tick are one commit, since each commit wakes all nodes.
        """
        draining = {name for name, view in fleet.items() if view.node.state is NodeState.DRAINING}
        groups = [
            group
            for _, group in sorted(self._registry.groups.items())
            if group.step or not draining.isdisjoint(group.members)
        ]
        now = self._clock()
        self._announced_at = {
            group.id: self._announced_at.get(group.id, now)
            for group in groups
            if group.enforced_epoch < group.epoch
        }
        views = [self.group_view(group) for group in groups]
        copying = Counter(name for view in views if (name := _copying(view, fleet)))
        waiting, steps = {}, []
        for view in views:
            busy = {name for name, count in copying.items() if count >= COPIES_AT_ONCE}
            step = changes.advance(view, fleet, busy)
            waiting[view.group.id] = "" if isinstance(step, Transition) else step.why
            if isinstance(step, Transition):
                steps.append((view.group, step))
                if step.action is Action.BEGIN and (learner := step.group.learner):
                    new = fleet[learner.name]
                    fleet[new.name] = replace(new, groups=new.groups + 1)
                    copying[new.name] += 1
        self.waiting = waiting
        if steps:
            self._busy_until = now + _BUSY_S
            self._registry.save(groups=[step.group for _, step in steps])
        for before, step in steps:
            self._note(before, step)

    def _note(self, before: Group, step: Transition) -> None:
        group = step.group
        self.transitions[step.action] += 1
        _log.info(
            "membership change advances",
            group=group.id,
            action=step.action.value,
            members=dict(group.members),
            learner=group.learner.name if group.learner else "",
            why=step.why,
        )
        if step.action is Action.BEGIN and (learner := group.learner):
            self.events.replacement_started(group.id, learner.leaving, learner.name, step.why)
        elif step.action is Action.FINISH and (joiner := before.joiner):
            self.events.replacement_completed(group.id, joiner.predecessors[0], joiner.name)

    def _tell_clusters(self, groups: Collection[GroupId]) -> None:
        """Wake the waiting heartbeats of the storage nodes, the replicator, and the instances whose
        protection group has new members.
        """
        for group_id in groups:
            group = self._nodes.group(group_id)
            if group is not None and group.step is Step.ANNOUNCED:
                for entry in self._catalog.entries_of(group_id):
                    entry.service.changed.notify()
        self._changed.notify()


def _copying(view: GroupView, fleet: Mapping[NodeName, NodeView]) -> NodeName | None:
    """Return the storage node that is still copying the group's volumes in order to join it, or
    None.
    """
    learner = view.group.learner
    if learner is None:
        return None
    copies = fleet[learner.name].copies
    done = all(volume in copies and copies[volume].caught_up for volume in view.volumes)
    return None if done else learner.name
