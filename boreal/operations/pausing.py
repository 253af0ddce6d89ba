"""Auto-pause for the verbs: when a new cluster pauses, and resuming one that has."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from boreal.client.capacity import PAUSE_AFTER_S, scales_to_zero
from boreal.client.control import ControlClient, Place, connect, if_reachable
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BadUsage, NotNow
from boreal.operations.running import check_running
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.compute_pb2 import Activity

IDLE_WITHIN_S = 15.0
"""How long a requested pause waits for the sessions to end. node-postgres keeps them for 10 s."""
_RECHECK_S = 3.0
_PAUSE_S = 20.0
_NO_AUTO_PAUSE = (
    "a new cluster cannot pause, because this control plane starts and stops no instances; "
    "leave out --pause-after, or use `make compose-up RUNTIME=docker`"
)
"""The error for `--pause-after` without a runtime. The client checks that, since an import sets
auto-pause only at its end, when the control plane's refusal would come too late.
"""


def can_pause(runtime: str) -> bool:
    """Whether the runtime of that name pauses idle clusters."""
    return bool(runtime)


def choose_pause_after_s(spec: ClusterSpec, runtime: str, asked_s: int | None) -> int:
    """A new cluster's idle time before it pauses: `asked_s`, or for None the default. Raises
    BadUsage if it cannot pause.
    """
    if asked_s is None:
        return PAUSE_AFTER_S if runtime == "local" or scales_to_zero(spec) else 0
    if asked_s and not can_pause(runtime):
        raise BadUsage(_NO_AUTO_PAUSE)
    return asked_s


@asynccontextmanager
async def resumed(place: Place) -> AsyncIterator[None]:
    """Resume the cluster if it is paused, and keep it from pausing until the context exits.

    Ports that were taken during the pause are replaced, so load the configuration again inside the
    context. The verb itself reports a control plane that is down.
    """
    async with AsyncExitStack() as stack:
        control = await stack.enter_async_context(connect(place))
        if place.name or await _first_may_pause(control):
            await if_reachable(stack.enter_async_context(control.catalog.hold(place.name)))
        yield


async def _first_may_pause(control: ControlClient) -> bool:
    entry = await if_reachable(control.catalog.find(""))
    return bool(entry and (entry.spec.pause_after_s or entry.spec.power == ClusterSpec.PAUSED))


def resume(place: Place) -> None:
    """Resume the cluster if it is paused. Raises BadUsage if it is stopped or has no instance."""

    async def hold_briefly() -> None:
        async with resumed(place), connect(place) as control:
            entry = await if_reachable(control.catalog.get(place.name))
        if entry:
            check_running(place, entry)

    asyncio.run(hold_briefly())


async def pause(place: Place, idle_within_s: float) -> None:
    """Pause the cluster as soon as it is idle, whatever its time for auto-pause.

    Raises NotNow if it stays in use for `idle_within_s`, and BadUsage if it never pauses.
    """
    async with connect(place) as control:
        if not await pause_if_idle(control, idle_within_s):
            raise NotNow(
                f"the cluster did not pause, because it stayed in use for {idle_within_s:g} s. An "
                "idle session is enough, so close the pool's; see `boreal docs scaling`"
            )


async def pause_if_idle(control: ControlClient, idle_within_s: float) -> bool:
    """Pause the cluster, and return True; False if it is still in use after `idle_within_s`.

    A busy machine gets more time only while the instances report no client.
    """
    name, timeout = control.cluster, LoadAwareTimeout(idle_within_s + _PAUSE_S)
    within_s, before = idle_within_s, None
    while not await control.catalog.pause(name, within_s):
        serving = (x.name for x in (await control.catalog.get(name)).state.instances if x.serving)
        now = {each: await if_reachable(control.activity(each)) for each in serving}
        if before and any(_is_in_use(before.get(each), its) for each, its in now.items()):
            return False
        if timeout.is_over():
            raise NotNow("the idle cluster does not pause; `boreal logs endpoints` says why")
        within_s, before = _RECHECK_S, now
    return True


def _is_in_use(before: Activity | None, now: Activity | None) -> bool:
    if before is None or now is None:
        return False
    return bool(before.busy and now.busy) or before.client_sessions != now.client_sessions
