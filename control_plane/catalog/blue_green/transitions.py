"""The state machine of a blue/green deployment; the package's docstring draws its stages. Pure.

`decide` names the next action, and `succeeded` or `failed` takes in its outcome. After a crash the
stored stage begins again, except that a switchover fails if blue was drained and has not begun
its volume switch.

Invariant: blue adopts green's volume only at the LSN that TAKE_OVER returned for what blue's
drained writer read, after a finished comparison of the same switchover.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from typing import Any, Final

from boreal.client.blue_green import read_only_settings, status_of
from boreal.client.upgrades import UNDER_WAY, title
from boreal.errors import (
    BadUsage,
    BorealError,
    Failed,
    Internal,
    NotNow,
    UnknownOutcome,
)
from boreal.rpc.generated.catalog_pb2 import BlueGreen, BlueGreenState, ClusterSpec, Upgrade
from boreal.rpc.generated.compute_pb2 import BlueContents, BlueGreenRequest, BlueGreenResponse
from boreal.types import InstanceName
from control_plane.catalog.blue_green import rules
from control_plane.catalog.blue_green.model import (
    Abort,
    Action,
    Adopt,
    Ask,
    BeginDrain,
    BeginUpgrade,
    Clone,
    Cluster,
    EndDrain,
    Progress,
    Remembered,
    ReplaceSettings,
    Result,
    Save,
    Situation,
    Step,
    TakeBundle,
    Wait,
)
from control_plane.cluster.events import Event, EventKind

CALL_S: Final = 60.0
_STALLED_CALL_S: Final = 20.0
"""The timeout of a call to an agent while blue accepts no writes."""
_MAX_LAG_S: Final = 2.0
"""The most replication lag that green may have for a switchover to stop blue's writes."""
_WATCH_S: Final = 5.0
_TIMEOUT_POLL_S: Final = 0.25
_START_S: Final = 600.0
_MAX_ERROR: Final = 4000
_MAX_NOT_COMPARED: Final = 100
_MAX_NOT_COMPARED_BYTES: Final = 400
_BEHIND: Final = "green does not keep up with blue's writes"
_OVERDUE: Final = "it took longer than its timeout"
_ON_GREEN: Final = (
    "You can REINDEX on green now. Drop such a generated column on green, and add it again after "
    "the switchover; all else has to wait until then too"
)
"""Advice that is appended to the warning of green's upgrade. It allows little, because the table
comparison would report values that were computed again on green.
"""

_NEXT: Final = {
    BlueGreen.PUBLISHING: {BlueGreen.CLONING, BlueGreen.INVALID},
    BlueGreen.CLONING: {BlueGreen.UPGRADING, BlueGreen.INVALID},
    BlueGreen.UPGRADING: {BlueGreen.SUBSCRIBING, BlueGreen.INVALID},
    BlueGreen.SUBSCRIBING: {BlueGreen.AVAILABLE, BlueGreen.INVALID},
    BlueGreen.AVAILABLE: {BlueGreen.PREPARING, BlueGreen.INVALID},
    BlueGreen.PREPARING: {BlueGreen.SWITCHING, BlueGreen.AVAILABLE, BlueGreen.INVALID},
    # The coordinator's commit leads to EXCHANGING: see `rules.exchanged`.
    BlueGreen.SWITCHING: {BlueGreen.AVAILABLE, BlueGreen.INVALID},
    BlueGreen.EXCHANGING: {BlueGreen.COMPLETED},
}
_CALLS: Final = {
    Step.PUBLISH: (BlueGreenRequest.PUBLISH, CALL_S),
    Step.SUBSCRIBE: (BlueGreenRequest.SUBSCRIBE, CALL_S),
    Step.STATUS: (BlueGreenRequest.STATUS, CALL_S),
    Step.WATCH: (BlueGreenRequest.WATCH, CALL_S),
    Step.COMPARE: (BlueGreenRequest.COMPARE, CALL_S),
    Step.READ: (BlueGreenRequest.READ, CALL_S),
    Step.MEASURE_LAG: (BlueGreenRequest.CATCH_UP, 5 * _MAX_LAG_S),
    Step.CATCH_UP: (BlueGreenRequest.CATCH_UP, CALL_S),
    Step.FINAL_READ: (BlueGreenRequest.READ, _STALLED_CALL_S),
    Step.TAKE_OVER: (BlueGreenRequest.TAKE_OVER, _STALLED_CALL_S),
}


def begin_switchover(blue: ClusterSpec, timeout_s: int, now_ms: int) -> Save:
    """Return the action that starts a switchover. Raises BadUsage if none is possible."""
    before = blue.blue_green
    if before.stage != BlueGreen.AVAILABLE:
        why = before.error or before.step or "it has been switched over"
        raise BadUsage(f"the deployment of {blue.name} is {status_of(before)}: {why}")
    spec = _enter(blue, BlueGreen.PREPARING, "comparing the tables")
    deployment = spec.blue_green
    deployment.error, deployment.timeout_s = "", timeout_s
    # It identifies the attempt, so it must differ even if the clock stands or goes back.
    deployment.switchover_unix_ms = max(now_ms, before.switchover_unix_ms + 1)
    del deployment.not_compared[:]
    started = EventKind.BLUE_GREEN_SWITCHOVER_STARTED
    return Save(spec, (_event(now_ms, started, f"to {before.green.name}"),))


def in_stage(progress: Progress, stage: BlueGreen.Stage.ValueType) -> Progress:
    """Return the part of `progress` that is still valid in `stage`.

    A new stage starts without progress, except that SWITCHING keeps that of PREPARING.
    """
    if (progress.stage, stage) == (BlueGreen.PREPARING, BlueGreen.SWITCHING):
        return replace(progress, stage=stage, shown=None)
    return progress if progress.stage == stage else Progress(stage=stage)


def decide(now: Situation, progress: Progress) -> Action:
    """Return the next action of an active deployment. Pass any error it raises to `failed`."""
    progress = in_stage(progress, now.deployment.stage)
    if progress.abort:
        return _give_up(now, progress.abort)
    stages = {
        BlueGreen.PUBLISHING: _publish,
        BlueGreen.CLONING: _clone,
        BlueGreen.UPGRADING: _upgrade,
        BlueGreen.SUBSCRIBING: _subscribe,
        BlueGreen.AVAILABLE: _watch,
        BlueGreen.PREPARING: _prepare,
        BlueGreen.SWITCHING: _switch,
        BlueGreen.EXCHANGING: _exchange,
    }
    return stages[now.deployment.stage](now, progress)


def succeeded(now: Situation, progress: Progress, action: Action, result: Result) -> Progress:
    """Return the progress after a successful action. Pass any error it raises to `failed`."""
    if not isinstance(action, Remembered) or action.step is None:
        return progress
    response, done = result.response, {**progress.done, action.step: result}
    if action.step is Step.WATCH and progress.stage == BlueGreen.AVAILABLE:
        of_green = done[Step.STATUS].response.problem
        shown = BlueGreenState(
            lag_bytes=response.lag_bytes if response.HasField("lag_bytes") else None,
            problem=(of_green or _obstacle(now) or response.problem)[:_MAX_ERROR],
            replication_fails=bool(of_green),
        )
        return replace(progress, done={}, shown=shown)
    if action.step is Step.COMPARE:
        text = response.comparison.progress[:_MAX_ERROR]
        if not response.comparison.finished:
            shown = BlueGreenState(comparison=text)
            return replace(progress, shown=shown, extensions=progress.extensions + 1)
        progress = _showing(progress, comparison=text)
    return replace(progress, done=done)


def failed(now: Situation, progress: Progress, action: Action | None, error: Exception) -> Progress:
    """Return the progress after an action, or the choice of one, has raised `error`.

    BadUsage makes the deployment invalid. Failed aborts a switchover, as does any error in
    SWITCHING. Other errors, and all in EXCHANGING, make the stage begin again.
    """
    step = None
    if isinstance(action, Ask):
        step, error = action.step, _explained(action, error)
    why = (error.message if isinstance(error, BorealError) else repr(error))[:_MAX_ERROR]
    stage, progress = progress.stage, _showing(progress, problem=why)
    if progress.abort or stage == BlueGreen.EXCHANGING:
        return replace(progress, done={})
    if isinstance(error, BadUsage):
        return replace(progress, abort=Abort(why=why, stage=BlueGreen.INVALID))
    is_final = isinstance(error, Failed) or now.overdue
    if stage == BlueGreen.SWITCHING or (stage == BlueGreen.PREPARING and is_final):
        return replace(progress, abort=Abort(why=why, stage=BlueGreen.AVAILABLE))
    if step is Step.STATUS:  # blue is watched even while green is down
        status = Result(response=BlueGreenResponse(problem=f"green does not answer: {why}"))
        return replace(progress, done={**progress.done, step: status})
    return replace(progress, done={})


def _explained(call: Ask, error: Exception) -> Exception:
    if call.step is Step.MEASURE_LAG and isinstance(error, UnknownOutcome):
        return NotNow(_BEHIND)
    return error


# --- provisioning --------------------------------------------------------------------------------


def _publish(now: Situation, progress: Progress) -> Action:
    if Step.PUBLISH not in progress.done:
        return _ask(now, now.blue, Step.PUBLISH)
    return Save(_enter(now.blue.spec, BlueGreen.CLONING, f"cloning {now.deployment.green.name}"))


def _clone(now: Situation, progress: Progress) -> Action:
    deployment = now.deployment
    settings = {**read_only_settings(now.blue.spec), **deployment.settings}
    if now.green is None:
        return Clone(deployment.green, settings)
    green = now.follower
    if Step.SETTINGS not in progress.done:
        return ReplaceSettings(Step.SETTINGS, green.spec.name, {**green.settings, **settings})
    if not green.serves:
        return Wait()
    step = f"upgrading it to {title(deployment.target)}" if deployment.target.version else ""
    spec = _enter(now.blue.spec, BlueGreen.UPGRADING, step)
    spec.blue_green.green.CopyFrom(ClusterSpec(name=green.spec.name, uid=green.spec.uid))
    spec.blue_green.start_lsn = green.start_lsn
    return Save(spec)


def _upgrade(now: Situation, _: Progress) -> Action:
    green, target = now.follower.spec, now.deployment.target
    if target.version and green.build != target and not green.upgrade.stage:
        return BeginUpgrade(green.name, target)
    if green.upgrade.stage in UNDER_WAY:
        return Wait()
    if green.upgrade.stage == Upgrade.FAILED:
        raise BadUsage(f"green's upgrade to {title(target)} failed: {green.upgrade.error}")
    if now.upgrade_snapshot and not now.upgrade_snapshot.deleting:
        unused = deepcopy(now.upgrade_snapshot)  # blue has that state
        unused.deleting = True
        return Save(unused)
    spec = _enter(now.blue.spec, BlueGreen.SUBSCRIBING, "starting the replication")
    spec.blue_green.warning = green.upgrade.warning and f"{green.upgrade.warning}. {_ON_GREEN}"
    return Save(spec)


def _subscribe(now: Situation, progress: Progress) -> Action:
    green = now.follower
    if Step.PUBLISH not in progress.done:
        return _ask(now, now.blue, Step.PUBLISH)
    if Step.SUBSCRIBE not in progress.done:
        password = progress.done[Step.PUBLISH].response.password
        return _ask(
            now, green, Step.SUBSCRIBE, password=password, start_lsn=now.deployment.start_lsn
        )
    message = f"{green.spec.name} follows this cluster"
    event = _event(now.now_ms, EventKind.BLUE_GREEN_AVAILABLE, message)
    return Save(_enter(now.blue.spec, BlueGreen.AVAILABLE), (event,))


def _watch(now: Situation, progress: Progress) -> Action:
    """Return the next action of an available deployment, which polls green and blue in turn.

    After a failed switchover STATUS comes at once, because it ends green's write block.
    """
    shown = progress.shown
    if Step.STATUS in progress.done:
        return _ask(now, now.blue, Step.WATCH)
    if Step.PAUSE in progress.done or (shown is None and now.deployment.error):
        return _ask(now, now.follower, Step.STATUS)
    return Wait(Step.PAUSE, _WATCH_S if shown and not shown.problem else _WATCH_S / 5)


# --- the switchover ------------------------------------------------------------------------------


def _prepare(now: Situation, progress: Progress) -> Action:
    blue, green, done = now.blue, now.follower, progress.done
    _check_unblocked(now, done)
    if action := _compare(now, done) or _rehearse(now, done):
        return action
    if now.writer_problem:
        raise NotNow(now.writer_problem)
    if now.overdue:
        raise Failed(_OVERDUE)
    spec = _enter(blue.spec, BlueGreen.SWITCHING, "blue takes no writes; green catches up")
    settings = rules.as_writable(green.spec, green.settings, blue.settings)
    receivers = {own: other for other, own in now.deployment.counterparts.items()}
    spec.incoming.CopyFrom(rules.configuration_of(green.spec, green.writer, settings, receivers))
    return Save(spec)


def _compare(now: Situation, done: Mapping[Step, Result]) -> Action | None:
    if Step.WATCH not in done:
        return _ask(now, now.blue, Step.WATCH)
    if Step.COMPARE not in done:
        return _ask(now, now.follower, Step.COMPARE)
    spec = _enter(now.blue.spec, BlueGreen.PREPARING, "checking both, and the lag")
    spec.blue_green.not_compared[:] = _bounded(done[Step.COMPARE].response.comparison.not_compared)
    return None if spec == now.blue.spec else Save(spec)


def _rehearse(now: Situation, done: Mapping[Step, Result]) -> Action | None:
    """Return the next action of a switchover's trial run, or None once that is complete.

    The trial run rehearses SWITCHING while blue still accepts writes.
    """
    green = now.follower
    if Step.BUNDLE not in done:
        return TakeBundle(Step.BUNDLE, green.spec.name)
    if Step.READ not in done:
        return _ask(now, now.blue, Step.READ, contents=done[Step.COMPARE].response.contents)
    if (read_s := done[Step.READ].took_s) > _STALLED_CALL_S / 2:
        raise Failed(
            f"writes would stall for {read_s:.0f} s while blue's sequences, large objects, "
            "materialized views and changed tables are read"
        )
    contents = done[Step.READ].response.contents
    if Step.MEASURE_LAG not in done:
        return _ask(now, green, Step.MEASURE_LAG, contents=BlueContents(position=contents.position))
    if done[Step.MEASURE_LAG].took_s > _MAX_LAG_S:
        raise NotNow(_BEHIND)
    return None if Step.CATCH_UP in done else _ask(now, green, Step.CATCH_UP, contents=contents)


def _switch(now: Situation, progress: Progress) -> Action:
    blue, green, done = now.blue, now.follower, progress.done
    _check_unblocked(now, done)
    if now.overdue:
        raise Failed(_OVERDUE)
    if blue.drained and blue.switches_volume:
        return Wait(within_s=_TIMEOUT_POLL_S)
    if Step.COMPARE not in done:
        raise Failed("the control plane restarted meanwhile; repeat the switchover")
    if Step.DRAIN not in done:
        return BeginDrain(Step.DRAIN)
    if not blue.drained:
        raise Failed("blue's writer was replaced meanwhile")
    if Step.FINAL_READ not in done:
        compared = done[Step.COMPARE].response.contents
        return _ask(now, blue, Step.FINAL_READ, contents=compared, drained=True)
    if Step.TAKE_OVER not in done:
        return _ask(now, green, Step.TAKE_OVER, contents=done[Step.FINAL_READ].response.contents)
    if Step.ADOPT in done:
        raise Failed("the storage nodes could not give green's state to blue")
    lsn = done[Step.TAKE_OVER].response.durable_lsn
    return Adopt(Step.ADOPT, blue.spec.name, green.spec.name, green.volume, lsn)


def _exchange(now: Situation, progress: Progress) -> Action:
    """Return the next action of EXCHANGING, in which each cluster takes the other's state.

    Blue comes first, because its clients are waiting.
    """
    blue, green, done = now.blue, now.green, progress.done
    if blue.spec.HasField("incoming"):
        return _apply_incoming(blue, Step.SETTINGS, done)
    if not blue.serves and Step.START_BLUE not in done:
        return Wait(Step.START_BLUE, _START_S)
    if green and green.spec.green_of:
        return _hand_over_former_state(now, green, done)
    if green and green.spec.HasField("incoming"):
        return _apply_incoming(green, Step.GREEN_SETTINGS, done)
    served_ms = done[Step.START_BLUE].ended_ms if Step.START_BLUE in done else now.now_ms
    event = _event(
        now.now_ms,
        EventKind.BLUE_GREEN_SWITCHOVER_COMPLETED,
        f"{now.deployment.green.name} has the former state",
        max(served_ms - now.deployment.switchover_unix_ms, 0),
    )
    return Save(_enter(blue.spec, BlueGreen.COMPLETED), (event,))


def _hand_over_former_state(now: Situation, green: Cluster, done: Mapping[Step, Result]) -> Action:
    deployment, name = now.deployment, green.spec.name
    if deployment.step != (step := f"giving blue's former state to {name}"):
        return Save(_enter(now.blue.spec, BlueGreen.EXCHANGING, step))
    if green.switches_volume:
        return Wait()
    if Step.ADOPT in done:
        raise NotNow(f"{name} could not take blue's former state")
    if green.spec.incoming != deployment.former:
        spec = deepcopy(green.spec)
        spec.incoming.CopyFrom(deployment.former)
        return Save(spec)
    return Adopt(Step.ADOPT, name, now.blue.spec.name, deployment.former_volume_id)


def _apply_incoming(cluster: Cluster, step: Step, done: Mapping[Step, Result]) -> Action:
    if step not in done:
        return ReplaceSettings(step, cluster.spec.name, dict(cluster.spec.incoming.settings))
    spec = deepcopy(cluster.spec)
    spec.ClearField("incoming")
    return Save(spec)


def _give_up(now: Situation, abort: Abort) -> Action:
    """Return the next action that aborts a switchover or a whole deployment.

    The stage is stored last, so that a crash leaves no drained blue and no orphaned green.
    """
    is_invalid = abort.stage == BlueGreen.INVALID
    if now.blue.drained:
        return EndDrain()
    if is_invalid and now.green and now.green.spec.green_of:
        return Save(rules.released(now.green.spec))
    spec = _enter(now.blue.spec, abort.stage)
    spec.blue_green.error = abort.why
    spec.ClearField("incoming")
    kind = EventKind.BLUE_GREEN_INVALID if is_invalid else EventKind.BLUE_GREEN_SWITCHOVER_FAILED
    return Save(spec, (_event(now.now_ms, kind, abort.why),))


# --- helpers -------------------------------------------------------------------------------------


def _enter(blue: ClusterSpec, stage: BlueGreen.Stage.ValueType, step: str = "") -> ClusterSpec:
    before = blue.blue_green.stage
    if stage != before and stage not in _NEXT[before]:
        name = BlueGreen.Stage.Name
        raise Internal(f"a deployment cannot go from {name(before)} to {name(stage)}")
    spec = deepcopy(blue)
    spec.blue_green.stage, spec.blue_green.step = stage, step
    return spec


def _ask(now: Situation, cluster: Cluster, step: Step, **fields: Any) -> Ask:
    action, within_s = _CALLS[step]
    request = BlueGreenRequest(
        action=action,
        id=now.deployment.id,
        switchover=now.deployment.switchover_unix_ms,
        endpoint=now.blue.endpoint,
        **fields,
    )
    return Ask(step, cluster.spec.name, request, within_s)


def _obstacle(now: Situation) -> str:
    return now.blue.obstacle or now.follower.obstacle


def _check_unblocked(now: Situation, done: Mapping[Step, Result]) -> None:
    for problem in (_obstacle(now), *(result.response.problem for result in done.values())):
        if problem:
            raise Failed(problem)


def _showing(progress: Progress, **fields: Any) -> Progress:
    shown = deepcopy(progress.shown) or BlueGreenState()
    shown.ClearField("lag_bytes")
    shown.MergeFrom(BlueGreenState(**fields))
    return replace(progress, shown=shown)


def _bounded(not_compared: Sequence[str]) -> list[str]:
    """Shorten the list of objects that the comparison of blue and green skipped, so that it fits
    into a spec.
    """
    kept = [
        text.encode()[:_MAX_NOT_COMPARED_BYTES].decode(errors="ignore")
        for text in not_compared[:_MAX_NOT_COMPARED]
    ]
    more = len(not_compared) - len(kept)
    return [*kept, f"and {more} more"] if more else kept


def _event(now_ms: int, kind: EventKind, message: str, took_ms: int = 0) -> Event:
    nobody = InstanceName("")
    return Event(unix_ms=now_ms, kind=kind, instance=nobody, message=message, took_ms=took_ms)
