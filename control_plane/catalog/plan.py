"""Decides which instances of a cluster should be started now. Pure.

Order matters, because the coordinator promotes whichever reader it finds when there is no writer.
The last writer therefore starts first and stops last: otherwise every resume would be a failover.

Readers start as many at a time as there are CPUs. If nothing has changed for 30 seconds, all
missing instances start, so that one broken instance blocks no other.
"""

from __future__ import annotations

from dataclasses import dataclass

from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.types import InstanceName
from control_plane.cluster.view import ReplicaStage


@dataclass(frozen=True, slots=True, kw_only=True)
class Observed:
    """A cluster's instances, as the runtime and the heartbeats show them."""

    writer: str
    """The instance assigned last; empty if there never was one."""
    started: frozenset[str] = frozenset()
    serving: frozenset[str] = frozenset()
    suspended: frozenset[str] = frozenset()
    """Stopped behind the catalog's back, and left alone."""
    replica: ReplicaStage | None = None
    secondary: bool = False
    """It is a secondary of a global cluster, and has a volume."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The next step towards the spec."""

    run: frozenset[str]
    switch_to: str = ""
    """Make this reader the writer, because the present one is to be removed."""


def rebooted(spec: ClusterSpec, before: ClusterSpec) -> list[InstanceName]:
    """The instances that a change restarts as they are. A resized writer fails over, as on AWS."""
    former = {each.name: each for each in before.instances}
    return [
        InstanceName(instance.name)
        for instance in spec.instances
        if (old := former.get(instance.name))
        and instance.restarts != old.restarts
        and (instance.size, instance.serverless) == (old.size, old.serverless)
    ]


def plan(spec: ClusterSpec, seen: Observed, *, starts_at_once: int, stalled: bool) -> Plan:
    """The next step. `stalled`: nothing has changed for long, so no start waits for another."""
    if spec.deleting or spec.power != ClusterSpec.RUNNING or seen.replica is ReplicaStage.FAILED:
        readers_remain = seen.started - {seen.writer}
        return Plan(run=seen.started & {seen.writer} if readers_remain else frozenset())

    staying = sorted((each for each in spec.instances if not each.deleting), key=lambda i: i.tier)
    wanted = [each.name for each in staying if not each.external]
    run = seen.started.intersection(wanted)
    missing = [name for name in wanted if name not in seen.started | seen.suspended]
    missing.sort(key=lambda name: name != seen.writer)
    has_writer = seen.writer in seen.serving
    only_readers = seen.secondary or seen.replica is ReplicaStage.FOLLOWING
    if stalled or only_readers:
        slots = len(missing)
    elif has_writer:
        slots = max(0, starts_at_once - len(run - seen.serving))
    else:
        slots = 0 if run else 1
    run |= frozenset(missing[:slots])

    leaves = any(each.deleting and each.name == seen.writer for each in spec.instances)
    # A writer has no route during a switchover, nor just after a start of the control plane.
    if leaves and staying and seen.writer in seen.started and (has_writer or not stalled):
        readers = (each.name for each in staying if each.name in seen.serving)
        return Plan(run=run | {seen.writer}, switch_to=next(readers, "") if has_writer else "")
    return Plan(run=run)
