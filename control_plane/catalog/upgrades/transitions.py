"""The state machine of an upgrade. Pure.

    SCHEDULED -> CHECKING -> APPLYING <-> AT_NEXT_START
                  |  |        |    `-> COMPLETED
                  |  v        v            ^
                  | FAILED <- ROLLING_BACK |
                  |  ^                     |
                  CONVERTING --------> STARTING      (to another major version)

A major upgrade has one commit, `converted`, which switches the volume, the major and the build.

`InstanceSpec.build` marks the instances that have the new build. APPLYING marks them all, and
ROLLING_BACK unmarks them all, by the same rules. Each step follows from the spec and from what runs
now, so a crash, an unplanned failover, or an added or removed instance needs no rule of its own.

Invariant: an instance that serves is restarted only while all that were restarted before it serve
again, and the writer only if no reader can take over. A rollback that is overdue restarts the rest.
"""

from __future__ import annotations

from collections.abc import Sequence
from copy import deepcopy
from dataclasses import dataclass
from hashlib import sha256
from typing import Final

from boreal.client.capacity import add_instance
from boreal.client.upgrades import UNDER_WAY, is_major, title
from boreal.errors import BadUsage, Internal, NotNow
from boreal.model.maintenance import Window
from boreal.names import LAST_TIER
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, EngineBuild, InstanceSpec, Upgrade
from boreal.system.advice import Selection
from control_plane.catalog.plan import Observed
from control_plane.catalog.upgrades.choice import newest
from control_plane.cluster.events import EventKind

DEFAULT_TIMEOUT_S: Final = 300
_CONVERSION_TIMEOUT_S: Final = 3600
"""The default timeout of each step of a major upgrade's conversion. pg_upgrade is one step, and so
is each fifth of the page copy.
"""
_MOST_FAILOVERS: Final = 3
_KEPT_FAILURES: Final = 20
_AT_REST: Final = {Upgrade.SCHEDULED, Upgrade.CHECKING}
_NEXT: Final = {
    Upgrade.NONE: _AT_REST,
    Upgrade.COMPLETED: _AT_REST,
    Upgrade.FAILED: _AT_REST,
    Upgrade.SCHEDULED: {*_AT_REST, Upgrade.NONE},
    Upgrade.CHECKING: {Upgrade.APPLYING, Upgrade.CONVERTING, Upgrade.FAILED},
    Upgrade.CONVERTING: {Upgrade.STARTING, Upgrade.FAILED},
    Upgrade.STARTING: {Upgrade.COMPLETED},
    Upgrade.APPLYING: {Upgrade.AT_NEXT_START, Upgrade.ROLLING_BACK, Upgrade.COMPLETED},
    Upgrade.AT_NEXT_START: {Upgrade.APPLYING, Upgrade.ROLLING_BACK},
    Upgrade.ROLLING_BACK: {Upgrade.FAILED},
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Situation:
    """The observations from which, together with the spec, an upgrade's next step is decided."""

    seen: Observed
    now_ms: int
    builds: Sequence[EngineBuild] = ()
    obstacle: str = ""
    """Why no upgrade can begin now."""
    problem: str | None = None
    """The result of the new build's check, empty if it passed; None: it was not checked."""
    warning: str = ""
    """What the user has to do after a major upgrade, according to the check of the new build."""
    failing: frozenset[str] = frozenset()
    """The instances whose servers keep exiting without ever serving."""
    overdue: bool = False
    """Whether the upgrade's timeout has expired since its last step."""
    free_name: str = ""
    """An unused name for an additional instance; empty if there is no room for one."""
    conversion: str | None = None
    """The step of a major upgrade that the writer reports. It is empty until the writer has stopped
    its server, and None if no conversion is running.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """One step of an upgrade: the next spec, and the event that is stored with it."""

    spec: ClusterSpec
    event: tuple[EventKind, str] | None = None
    switch_to: str = ""
    """The reader to begin a planned failover to. If that cannot begin, the step is not taken."""


def step_timeout_s(upgrade: Upgrade) -> int:
    """Return the timeout of the upgrade's present step.

    A rollback gets at least the default timeout, because an overdue one restarts the writer too.
    """
    converts = upgrade.stage == Upgrade.CONVERTING
    timeout_s = upgrade.timeout_s or (_CONVERSION_TIMEOUT_S if converts else DEFAULT_TIMEOUT_S)
    return max(timeout_s, DEFAULT_TIMEOUT_S) if upgrade.stage == Upgrade.ROLLING_BACK else timeout_s


def request(
    spec: ClusterSpec, target: EngineBuild, now_ms: int, *, at_once: bool, timeout_s: int = 0
) -> Step:
    """Begin an upgrade, or schedule it for the maintenance window.

    Raises NotNow if one is under way.
    """
    if spec.upgrade.stage in UNDER_WAY:
        raise NotNow(
            f"the upgrade of {spec.name} to {title(spec.upgrade.target)} is under way: "
            f"{spec.upgrade.step}"
        )
    spec = deepcopy(spec)
    spec.upgrade.CopyFrom(
        Upgrade(
            stage=spec.upgrade.stage,
            former=spec.build,
            target=target,
            requested_unix_ms=now_ms,
            timeout_s=timeout_s,
        )
    )
    if at_once:
        return _begin(spec, now_ms)
    return _enter(spec, Upgrade.SCHEDULED, "waiting for the maintenance window")


def cancel(spec: ClusterSpec) -> Step:
    """Withdraw a scheduled upgrade, or roll back one that is under way.

    Raises BadUsage if there is none, or if a major upgrade has been committed.
    """
    spec, why = deepcopy(spec), "it was cancelled"
    match spec.upgrade.stage:
        case Upgrade.SCHEDULED:
            return _enter(spec, Upgrade.NONE, "")
        case Upgrade.CHECKING | Upgrade.CONVERTING:
            return fail(spec, why)
        case Upgrade.STARTING:
            raise BadUsage(
                f"{spec.name} has its new version already. The snapshot {spec.upgrade.snapshot} "
                "has its last state before the upgrade"
            )
        case Upgrade.APPLYING | Upgrade.AT_NEXT_START:
            return _roll_back(spec, why)
        case Upgrade.ROLLING_BACK:
            return Step(spec=spec)
    raise BadUsage(f"no upgrade of {spec.name} is scheduled or under way")


def advance(spec: ClusterSpec, now: Situation) -> Step | None:
    """Return the upgrade's next step, or None if there is nothing to do but wait."""
    if spec.upgrade.stage not in UNDER_WAY:
        return _begin_if_due(spec, now)
    before, spec = spec, deepcopy(spec)
    if spec.upgrade.stage == Upgrade.CHECKING:
        spec.upgrade.warning = now.warning
        return _after_check(spec, now.problem)
    if spec.upgrade.stage == Upgrade.CONVERTING:
        return _while_converting(spec, now)
    if spec.upgrade.stage == Upgrade.STARTING:
        return _after_conversion(spec, now)
    if not any(each.name == spec.upgrade.temporary_reader for each in _staying(spec)):
        spec.upgrade.temporary_reader = ""  # a later instance of that name is the user's
    step = _while_running(spec, now) if spec.power == ClusterSpec.RUNNING else _at_rest(spec, now)
    return step or (None if spec == before else Step(spec=spec))


def fail(spec: ClusterSpec, why: str) -> Step:
    """Return the step that fails an upgrade which has changed nothing so far."""
    spec = deepcopy(spec)
    spec.upgrade.error = why
    return _finish(spec)


def converted(spec: ClusterSpec) -> Step:
    """Return the step to STARTING, once the writer has made a major upgrade's new volume.

    `spec` has the new version already, and is changed in place.
    """
    return _enter(spec, Upgrade.STARTING, f"starting on {spec.upgrade.target.version}")


# --- stages: these change `spec` in place ---------------------------------------------------------


def _enter(
    spec: ClusterSpec,
    stage: Upgrade.Stage.ValueType,
    text: str,
    event: tuple[EventKind, str] | None = None,
) -> Step:
    upgrade = spec.upgrade
    if stage not in _NEXT[upgrade.stage]:
        old, new = Upgrade.Stage.Name(upgrade.stage), Upgrade.Stage.Name(stage)
        raise Internal(f"an upgrade cannot go from {old} to {new}")
    upgrade.stage, upgrade.step, upgrade.failovers = stage, text, 0
    return Step(spec=spec, event=event)


def _begin_if_due(spec: ClusterSpec, now: Situation) -> Step | None:
    scheduled = spec.upgrade.stage == Upgrade.SCHEDULED
    if now.obstacle or not (scheduled or spec.auto_minor_upgrade):
        return None
    if not Window.parse(spec.maintenance_window).is_open(now.now_ms):
        return None
    if scheduled:
        return _begin(deepcopy(spec), now.now_ms)
    target = newest(spec, now.builds)
    if target is None:
        return None
    step = request(spec, target, now.now_ms, at_once=True)
    step.spec.upgrade.automatic = True
    return step


def _begin(spec: ClusterSpec, now_ms: int) -> Step:
    upgrade = spec.upgrade
    upgrade.started_unix_ms = now_ms
    event = EventKind.UPGRADE_STARTED, f"from {title(upgrade.former)} to {title(upgrade.target)}"
    return _enter(spec, Upgrade.CHECKING, "checking the new build", event)


def _after_check(spec: ClusterSpec, problem: str | None) -> Step | None:
    if problem is None:
        return None
    if problem:
        return fail(spec, problem)
    if is_major(spec.upgrade):
        suffix = sha256(f"{spec.uid} {spec.upgrade.started_unix_ms}".encode()).hexdigest()[:6]
        spec.upgrade.snapshot = f"preupgrade-{spec.name[:13].rstrip('-')}-{suffix}"
        return _enter(spec, Upgrade.CONVERTING, "stopping the writer")
    return _enter(spec, Upgrade.APPLYING, "the new build passed its check")


def _while_converting(spec: ClusterSpec, now: Situation) -> Step | None:
    if now.conversion is None:
        return fail(spec, f"the writer ended while {spec.upgrade.step}")
    if now.conversion not in {"", spec.upgrade.step}:
        spec.upgrade.step = now.conversion
        return Step(spec=spec)
    if now.overdue:
        timeout_s = step_timeout_s(spec.upgrade)
        return fail(spec, f"{spec.upgrade.step} took over {timeout_s} s; --timeout allows more")
    return None


def _after_conversion(spec: ClusterSpec, now: Situation) -> Step | None:
    awaited = {each.name for each in _staying(spec) if not each.external} - now.seen.suspended
    serves = {now.seen.writer, *awaited} <= now.seen.serving
    if not (serves or now.overdue or spec.power != ClusterSpec.RUNNING):
        return None
    message = ". ".join(
        filter(None, (f"the cluster runs {title(spec.build)}", spec.upgrade.warning))
    )
    return _enter(spec, Upgrade.COMPLETED, "", (EventKind.UPGRADE_COMPLETED, message))


def _roll_back(spec: ClusterSpec, why: str, broken: Sequence[InstanceSpec] = ()) -> Step:
    spec.upgrade.error = why
    step = _enter(spec, Upgrade.ROLLING_BACK, f"rolling back: {why}")
    _remove_temporary_reader(spec)
    _exchange(spec, [each for each in broken if not each.deleting])
    return step


def _finish(spec: ClusterSpec) -> Step:
    upgrade, target = spec.upgrade, spec.upgrade.target
    _remove_temporary_reader(spec)
    for each in spec.instances:
        each.build = ""
    others = [deepcopy(each) for each in spec.failed_builds if each != target]
    del spec.failed_builds[:]
    spec.failed_builds.extend(others[-_KEPT_FAILURES:])
    if upgrade.stage == Upgrade.APPLYING:
        spec.build.CopyFrom(target)
        event = EventKind.UPGRADE_COMPLETED, f"the cluster runs {title(target)}"
        return _enter(spec, Upgrade.COMPLETED, "", event)
    spec.failed_builds.append(target)
    how = "was rolled back to" if upgrade.stage == Upgrade.ROLLING_BACK else "stays on"
    message = f"the cluster {how} {title(upgrade.former)}: {upgrade.error}"
    return _enter(spec, Upgrade.FAILED, "", (EventKind.UPGRADE_FAILED, message))


# --- instances ------------------------------------------------------------------------------------


def _at_rest(spec: ClusterSpec, now: Situation) -> Step | None:
    """Switch all instances of a paused or stopped cluster to their new build at once."""
    _remove_temporary_reader(spec)
    for each in _remaining(spec):
        _exchange(spec, [each], restart=each.name in now.seen.started)
    if spec.upgrade.stage == Upgrade.ROLLING_BACK:
        return _finish(spec)
    if spec.upgrade.stage == Upgrade.APPLYING:
        return _enter(spec, Upgrade.AT_NEXT_START, "waiting for the cluster's next start")
    return None


def _while_running(spec: ClusterSpec, now: Situation) -> Step | None:
    seen, remaining = now.seen, _remaining(spec)
    if spec.upgrade.stage == Upgrade.AT_NEXT_START:
        return _enter(spec, Upgrade.APPLYING, "starting on the new build")
    # These serve nobody, so their turn need not be awaited.
    idle = [each for each in remaining if each.name not in seen.started]
    if not _is_forward(spec):
        idle = [each for each in remaining if each in idle or each.name in now.failing]
    if idle:
        return _restart(spec, idle)
    starting = [
        each
        for each in _staying(spec)
        if each not in remaining and each.name not in seen.serving | seen.suspended
    ]
    if starting:
        return _await_start(spec, now, starting)
    writer = "" if seen.secondary else seen.writer
    if not (seen.serving if seen.secondary else writer in seen.serving) and _staying(spec):
        return _give_up(spec, "no instance could take over") if now.overdue else None
    if readers := [each for each in remaining if each.name != writer]:
        # One that is down costs nothing. The likeliest target of a failover goes last.
        return _restart(spec, [min(readers, key=lambda i: (i.name in seen.serving, -i.tier))])
    return _replace_writer(spec, now, remaining[0]) if remaining else _clean_up(spec, now)


def _await_start(
    spec: ClusterSpec, now: Situation, starting: Sequence[InstanceSpec]
) -> Step | None:
    on = f"on {title(spec.upgrade.target)}"
    failing = [each for each in starting if each.name in now.failing]
    if failing and _is_forward(spec):
        name = failing[0].name
        why = f"the server of {name} keeps ending {on}; `boreal logs {name}` has its output"
        return _roll_back(spec, Selection(cluster=spec.name).complete(why), failing)
    if not now.overdue:
        return None
    name, timeout_s = starting[0].name, step_timeout_s(spec.upgrade)
    return _give_up(spec, f"{name} did not take clients {on} within {timeout_s} s", starting)


def _give_up(spec: ClusterSpec, why: str, broken: Sequence[InstanceSpec] = ()) -> Step:
    """Begin a rollback, or finish a stuck one by restarting all remaining instances at once."""
    if _is_forward(spec):
        return _roll_back(spec, why, broken)
    _exchange(spec, _remaining(spec))
    return _finish(spec)


def _replace_writer(spec: ClusterSpec, now: Situation, writer: InstanceSpec) -> Step:
    upgrade = spec.upgrade
    readers = [each for each in _staying(spec) if each != writer and each.name in now.seen.serving]
    if readers and (now.overdue or upgrade.failovers >= _MOST_FAILOVERS):
        return _give_up(spec, f"no reader could take over on {title(upgrade.target)}")
    if readers:
        name = min(readers, key=lambda each: each.tier).name
        upgrade.failovers += 1
        upgrade.step = f"failing over to {name}"
        return Step(spec=spec, switch_to=name)
    if upgrade.temporary_reader or not now.free_name:
        return _restart(spec, [writer])
    added = add_instance(spec, LAST_TIER, now.free_name)
    added.serverless, added.created_unix_ms = writer.serverless, now.now_ms
    if writer.HasField("size"):
        added.size.CopyFrom(writer.size)
    _exchange(spec, [added], restart=False)
    upgrade.temporary_reader = added.name
    upgrade.step = f"adding {added.name} as a temporary reader"
    return Step(spec=spec)


def _clean_up(spec: ClusterSpec, now: Situation) -> Step | None:
    """Return the step that removes the temporary reader or ends the upgrade, once all instances
    have their build; None while it must wait.

    If the temporary reader has become the writer, `plan` switches over before it is removed.
    """
    if name := spec.upgrade.temporary_reader:
        _remove_temporary_reader(spec)
        spec.upgrade.step = f"removing the temporary reader {name}"
        return Step(spec=spec)
    leaving = any(each.deleting for each in spec.instances)
    return None if leaving and not now.overdue else _finish(spec)


def _restart(spec: ClusterSpec, instances: Sequence[InstanceSpec]) -> Step:
    _exchange(spec, instances)
    build = spec.upgrade.target if _is_forward(spec) else spec.upgrade.former
    spec.upgrade.step = f"starting {', '.join(each.name for each in instances)} on {build.version}"
    return Step(spec=spec)


def _exchange(
    spec: ClusterSpec, instances: Sequence[InstanceSpec], *, restart: bool = True
) -> None:
    for each in instances:
        each.build = spec.upgrade.target.source if _is_forward(spec) else ""
        each.restarts += restart and not each.external  # its agent restarts the server


def _remove_temporary_reader(spec: ClusterSpec) -> None:
    """Mark the upgrade's temporary reader for deletion, unless it is the only instance left."""
    if len(staying := _staying(spec)) > 1:
        for each in staying:
            each.deleting = each.name == spec.upgrade.temporary_reader
    spec.upgrade.temporary_reader = ""


def _is_forward(spec: ClusterSpec) -> bool:
    return spec.upgrade.stage != Upgrade.ROLLING_BACK


def _staying(spec: ClusterSpec) -> list[InstanceSpec]:
    return [each for each in spec.instances if not each.deleting]


def _remaining(spec: ClusterSpec) -> list[InstanceSpec]:
    """Return the instances that still need the target build or, in a rollback, the former one."""
    return [each for each in _staying(spec) if bool(each.build) != _is_forward(spec)]
