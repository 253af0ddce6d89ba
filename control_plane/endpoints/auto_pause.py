"""Auto-pause: pauses an idle cluster, and resumes it for the next connection.

Both only set the cluster's `power` in the catalog; the reconciler stops and starts the instances.
The instances decide whether they are idle, because the endpoints see neither the sessions at an
instance's own port nor those from before their own start.

Each endpoint process of a cluster runs this, and none knows of the others. An instance prepares for
one of them at a time, and has no route meanwhile (`control_plane.cluster.withheld_routes`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager, suppress
from typing import Final, NoReturn

from boreal.client.capacity import RESUME_S, why_never_paused
from boreal.client.catalog import CatalogClient
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import BorealError, NotNow
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec, ClusterState
from control_plane.endpoints.router import Router

_MIN_INTERVAL_S: Final = 0.5
_MAX_INTERVAL_S: Final = 300.0
"""The longest interval between two idle checks, which is normally a tenth of `pause_after_s`."""
_ACTIVITY_TIMEOUT_S: Final = 5.0
_PREPARE_TIMEOUT_S: Final = 120.0
"""How long an instance stays prepared for a pause. It then admits clients again, in case this
process hangs.
"""
_STOP_TIMEOUT_S: Final = 100.0
_READERS_TIMEOUT_S: Final = 60.0
"""How long after a resumed cluster's first instance the others may take to serve. Later ones count
as down, not as resuming.
"""

_log = logs.Log()


class AutoPause:
    """Pauses and resumes one cluster.

    Invariant: it sets PAUSED only while all instances reject clients and have no session. If the
    instances are not seen to stop, they admit clients again, so it sets RUNNING again too.
    """

    def __init__(self, catalog: CatalogClient, router: Router) -> None:
        self._catalog = catalog
        self._router = router
        self._entry = CatalogEntry()
        self._served = 0
        self._activity: Mapping[str, compute_pb2.Activity] = {}
        """The activity of each running instance at the last idle check."""
        self._pause_unfinished = False
        self._readers_due: float | None = None
        self._resuming = ExitStack()
        """Holds new connections while the catalog says that the cluster is resuming."""
        self._last_failure = ""
        self._wakeup = asyncio.Event()
        router.on_waiting = self._wakeup.set

    def update(self, entry: CatalogEntry) -> None:
        """Apply the cluster's current catalog entry."""
        if not entry.state.resuming:
            self._resuming.close()
        elif not self._entry.state.resuming:
            self._resuming.enter_context(self._router.holding())
            # Clients must not wait longer if the control plane goes down meanwhile.
            limit = asyncio.get_running_loop().call_later(RESUME_S, self._resuming.close)
            self._resuming.callback(limit.cancel)
        self._entry = entry
        self._wakeup.set()

    async def run(self) -> NoReturn:
        """Pause the cluster when it is idle and resume it for new connections, until cancelled."""
        clock = asyncio.get_running_loop().time
        used_at = clock()
        while True:
            self._wakeup.clear()
            self._update_resumes()
            spec = self._entry.spec
            pause_after_s = 0 if self._entry.state.pauses_when_idle else spec.pause_after_s
            interval_s = min(max(pause_after_s / 10, _MIN_INTERVAL_S), _MAX_INTERVAL_S)
            if self._pause_unfinished or (spec.power == ClusterSpec.PAUSED and self._has_waiting()):
                with self._logged("cannot resume the cluster"):
                    await self._resume()
                used_at, interval_s = clock(), _MIN_INTERVAL_S
            elif not self._may_pause():
                self._activity, interval_s = {}, _MAX_INTERVAL_S
            elif await self._was_used():
                used_at = clock()
            elif clock() - used_at >= pause_after_s:
                with self._logged("cannot pause the cluster"):
                    await self._pause(spec)
                used_at, interval_s = clock(), _MIN_INTERVAL_S
            if self._router.resumes and spec.power == ClusterSpec.RUNNING:
                interval_s = min(interval_s, _READERS_TIMEOUT_S / 10)
            with suppress(TimeoutError):
                async with asyncio.timeout(interval_s):
                    await self._wakeup.wait()

    def _update_resumes(self) -> None:
        """Update `Router.resumes`, which is true from a pause until all instances serve again.

        Instance endpoints hold connections too while it is true.
        """
        spec, router = self._entry.spec, self._router
        if spec.power != ClusterSpec.RUNNING:
            router.resumes = spec.power == ClusterSpec.PAUSED
            self._readers_due = None
        elif self._entry.state.resuming:
            router.resumes = True
        elif router.resumes and not self._pause_unfinished:
            now = asyncio.get_running_loop().time()
            if router.routes and self._readers_due is None:
                self._readers_due = now + _READERS_TIMEOUT_S
            if len(router.routes) >= len(spec.instances) or now > (self._readers_due or now):
                router.resumes, self._readers_due = False, None

    def _has_waiting(self) -> bool:
        return any(self._router.waiting.values())

    def _may_pause(self) -> bool:
        spec = self._entry.spec
        return (
            spec.power == ClusterSpec.RUNNING
            and not why_never_paused(spec)
            and not self._entry.state.resuming
            and not self._entry.state.held
            and not self._entry.state.HasField("restore")
            and bool(self._agents())
        )

    def _agents(self) -> dict[str, str]:
        """The agent's address of each instance that runs or is starting."""
        state = self._entry.state
        placed = state.placement.instances
        started = {name for name, each in placed.items() if each.started and not each.suspended}
        return {
            each.name: each.agent_address
            for each in state.instances
            if each.alive or each.name in started
        }

    @contextmanager
    def _logged(self, event: str) -> Iterator[None]:
        """Suppress a failure to pause or resume, and log it unless it repeats the last one. The
        next idle check retries.
        """
        try:
            yield
        except (BorealError, TimeoutError) as error:
            why = str(error) or "the instances did not stop in time"
            if self._last_failure != why:
                _log.warning(event, cluster=self._entry.spec.name, why=why)
            self._last_failure = why
        else:
            self._last_failure = ""

    async def _was_used(self) -> bool:
        """Whether a client was, or may have been, connected since the last check."""
        served, self._served = self._served, self._router.served
        before, self._activity = self._activity, {}
        agents = self._agents()
        if self._router.sessions or self._has_waiting() or served != self._served:
            return True
        if not all(agents.values()):  # one has not reported yet
            return True
        try:
            self._activity = {name: await _get_activity(name, at) for name, at in agents.items()}
        except BorealError as error:
            _log.debug("an instance does not report its activity", why=str(error))
            return True
        return self._activity != before or any(each.busy for each in self._activity.values())

    async def _resume(self) -> None:
        spec = self._entry.spec
        await self._catalog.resume(spec)
        self._pause_unfinished = False
        _log.info("resumed", cluster=spec.name)

    async def _pause(self, checked: ClusterSpec) -> None:
        """Pause the cluster, which was found idle under the spec `checked`.

        Raises BorealError if the cluster is needed after all.
        """

        def set_paused(spec: ClusterSpec) -> None:
            self._pause_unfinished = spec.generation == checked.generation
            if not self._pause_unfinished:
                raise NotNow("the cluster was changed meanwhile")
            spec.power = ClusterSpec.PAUSED

        def is_over(entry: CatalogEntry) -> bool:
            return entry.state.phase == ClusterState.PAUSED or entry.spec.power != paused.spec.power

        agents = self._agents()
        if agents.keys() != self._activity.keys():
            return
        for name in agents.keys() & {each.name for each in checked.instances if each.external}:
            if not self._activity[name].follows_power:
                raise NotNow(f"nothing would stop {name}; start it with --follow-power")
        async with AsyncExitStack() as stack:
            self._router.resumes = True
            stack.enter_context(self._router.holding())
            await self._prepare_all(stack, agents)
            if self._has_waiting():
                return
            async with asyncio.timeout(stretched_s(_STOP_TIMEOUT_S)):
                paused = await self._catalog.update(checked.name, set_paused, uid=checked.uid)
                await self._catalog.wait(paused.spec, is_over, "the instances to stop")
            self._pause_unfinished = False
        _log.info("paused", cluster=checked.name, instances=list(agents))

    async def _prepare_all(self, stack: AsyncExitStack, agents: Mapping[str, str]) -> None:
        """Prepare all instances for a pause.

        The first by name is prepared alone, so that only one of several competing processes goes
        on.
        """

        async def prepare(name: str) -> None:
            await stack.enter_async_context(_prepared(name, agents[name], self._activity[name]))

        first, *others = sorted(agents)
        await prepare(first)
        for error in await asyncio.gather(*map(prepare, others), return_exceptions=True):
            if error:
                raise error


async def _get_activity(name: str, address: str) -> compute_pb2.Activity:
    async with open_channel(address) as channel:
        stub: compute_pb2_grpc.ComputeAsyncStub = compute_pb2_grpc.ComputeStub(channel)
        with calling(name, "GetActivity"):
            request = compute_pb2.GetActivityRequest()
            return await stub.GetActivity(request, timeout=stretched_s(_ACTIVITY_TIMEOUT_S))


@asynccontextmanager
async def _prepared(name: str, address: str, seen: compute_pb2.Activity) -> AsyncIterator[None]:
    """Make the instance reject clients inside the context, so that it can be stopped.

    Raises NotNow if it has been used since the activity `seen`.
    """
    over = asyncio.Event()

    async def requests() -> AsyncIterator[compute_pb2.Activity]:
        yield seen
        await over.wait()

    async with open_channel(address) as channel:
        stub: compute_pb2_grpc.ComputeAsyncStub = compute_pb2_grpc.ComputeStub(channel)
        responses = aiter(stub.PreparePause(requests(), timeout=stretched_s(_PREPARE_TIMEOUT_S)))
        try:
            with calling(name, "PreparePause"):
                if await anext(responses, None) is None:
                    raise NotNow(f"{name} did not prepare for a pause")
            yield
        finally:
            over.set()
            # The stream ends when clients are admitted again; it breaks if the instance stopped.
            with suppress(BorealError), calling(name, "PreparePause"):
                await anext(responses, None)
