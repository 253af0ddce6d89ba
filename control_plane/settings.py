"""Changes a cluster's settings, after its instances have validated them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence

from boreal.engines import lookup
from boreal.errors import BadUsage, BorealError, Refused
from boreal.model.settings_store import SettingsStore
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc, control_pb2

_ANSWER_S = 20.0
_LISTING_S = 5.0
"""The timeout for an instance's list of settings. It is short, because the RDS API lists them to
describe a cluster, which must not hang with one instance.
"""

_log = logs.Log()


async def change_settings(
    chosen: SettingsStore,
    request: control_pb2.ChangeSettingsRequest,
    instances: Sequence[control_pb2.InstanceStatus],
    overrides: Callable[[str], Mapping[str, str]],
) -> control_pb2.ChangeSettingsResponse:
    """Validate and store a change of settings, and list them. Raises BadUsage if one is rejected.

    `overrides` returns the settings that an instance has instead of the cluster's. If no instance
    answers, the value is stored, and an instance that later rejects it ignores it.
    """
    settled = chosen.after(request.set, request.reset)
    changes = bool(request.set or request.reset)
    alive = {each.status.instance: each for each in instances if each.alive}
    own = {name: overrides(name) for name in alive}
    answers = await asyncio.gather(
        *(_ask(each, {**settled, **own[name]}, changes) for name, each in alive.items())
    )
    answered = {
        name: found for name, found in zip(alive, answers, strict=True) if found is not None
    }
    all_states = [(name, state) for name, found in answered.items() for state in found.settings]
    states = [(name, state) for name, state in all_states if state.name not in own[name]]
    problems = {state.name: state.problem for _, state in states if state.problem}
    for name in {name.lower() for name in request.set} & problems.keys():
        raise BadUsage(problems[name])  # the same bad value is stored already
    chosen.change(request.set, request.reset)
    if changes:
        _log.info("settings changed", set=dict(request.set), reset=list(request.reset))
    # Aurora accepts a lower value too, so it is listed as not in force but is not refused.
    problems |= {state.name: state.not_in_force for _, state in states if state.not_in_force}
    pending = [(instance, state.name) for instance, state in states if state.awaits_restart]
    # An instance that is too busy to answer still takes clients, with whatever settings it has.
    serving = {name for name, each in alive.items() if each.status.takes_clients}
    confirmed = {name for name, found in answered.items() if not found.unapplied}
    return control_pb2.ChangeSettingsResponse(
        settings=[
            control_pb2.ChosenSetting(
                name=name,
                value=value,
                awaiting_restart=[instance for instance, each in pending if each == name],
                problem=problems.get(name, "" if answered else "no instance has confirmed it yet"),
                overridden_on=sorted(instance for instance in own if name in own[instance]),
            )
            for name, value in sorted(chosen.settings.items())
        ],
        pending_restart=sorted({name for name, state in all_states if state.awaits_restart}),
        unapplied=sorted((serving | answered.keys()) - confirmed),
    )


async def check_instance_settings(
    of_cluster: Mapping[str, str],
    request: control_pb2.ChangeSettingsRequest,
    instances: Sequence[control_pb2.InstanceStatus],
) -> None:
    """Raise BadUsage if the request's instance runs, and rejects the settings as its own."""
    for instance in instances:
        if instance.alive and instance.status.instance == request.instance:
            await _ask(instance, {**of_cluster, **request.set}, changes=True)


def admissible(settings: Mapping[str, str], engine: str) -> dict[str, str]:
    """Return the settings that a cluster inherits, such as from its primary or a backup, without
    those that the engine's rules do not let users choose. Each one that is left out is logged.
    """
    admitted = {}
    for name, value in settings.items():
        try:
            lookup(engine).settings.admit({name: value})
        except BadUsage as error:
            _log.warning("a setting of the source is left out", why=error.message)
        else:
            admitted[name] = value
    return admitted


async def _ask(
    instance: control_pb2.InstanceStatus, settled: Mapping[str, str], changes: bool
) -> compute_pb2.DescribeSettingsResponse | None:
    """Ask an instance to check the proposed settings; return None if it does not answer.

    It gets all values, because the last change may not have reached it by heartbeat yet.
    """
    request = compute_pb2.DescribeSettingsRequest(proposed=settled, names=sorted(settled))
    name = instance.status.instance
    async with open_channel(instance.address) as channel:
        stub = compute_pb2_grpc.ComputeStub(channel)
        try:
            with calling(name, "DescribeSettings"):
                return await stub.DescribeSettings(
                    request, timeout=_ANSWER_S if changes else _LISTING_S
                )
        except Refused as error:
            if error.retryable or not changes:
                return None
            raise
        except BorealError as error:
            _log.info("an instance does not report its settings", instance=name, why=error.message)
            return None
