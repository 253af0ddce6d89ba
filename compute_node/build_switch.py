"""Moves an agent between the engine builds of its container image, for an upgrade.

A container's command line is fixed, and the control plane may be unable to restart it. So the
heartbeats' responses name the build, and the agent replaces its engine between two incarnations.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

from boreal.engines.downloads import image_versions
from boreal.engines.versions import untested, version_of
from boreal.errors import Moved
from boreal.observability import logs
from compute_node.engines import Engine, Instance

_STOP_S = 60.0
"""How long a server with clients gets to stop. It equals its container's grace period."""

_log = logs.Log()


class BuildSwitch:
    """Tracks the engine build that an agent runs and the one assigned to it, by version."""

    def __init__(self, engine: Engine) -> None:
        self._loaded = self._assigned = version_of(engine.info.version)
        is_bundled = engine.info.origin == "bundled"
        self.available = (self._loaded, *image_versions(engine.name)) if is_bundled else ()
        """The builds that the agent can run; empty if its options chose a server installation."""
        self._running: tuple[Instance, asyncio.Timeout] | None = None

    @property
    def is_due(self) -> bool:
        """Whether the assigned build differs from the loaded one, so that a switch is needed."""
        return self._assigned != self._loaded

    def assign(self, build: str) -> None:
        """Set the build to run, and stop an instance that runs another one.

        A build that is not available is ignored.
        """
        if build in self.available:
            self._assigned = build
        if self.is_due:
            self.stop_instance()

    def stop_instance(self) -> None:
        """Stop the running instance, if there is one, so that the agent starts the next."""
        if self._running:
            (instance, deadline), self._running = self._running, None
            # A server that hangs in its start never sees the request.
            grace_s = _STOP_S if instance.takes_clients else 0
            deadline.reschedule(asyncio.get_running_loop().time() + grace_s)
            instance.request_stop()

    async def load(self, former: Engine) -> Engine:
        """Return a new engine with the configuration of `former`, which runs the assigned build.

        Raises BadUsage if that build is unusable.
        """
        build = self._assigned
        config = replace(former.config, postgres=build, mysql=build)  # each reads only its own
        engine = await asyncio.to_thread(type(former), config)
        engine.capacity = former.capacity
        _log.info("engine build changed", former=self._loaded, build=build)
        if risk := untested(engine.name, build):
            _log.warning("the engine's version is untested", why=risk)
        self._loaded = build
        return engine

    async def run(self, instance: Instance) -> None:
        """Run the instance until it ends or `stop_instance` is called.

        Raises Moved if the instance had to be cancelled for that.
        """
        deadline = asyncio.timeout(None)
        try:
            async with deadline:
                self._running = instance, deadline
                await instance.run()
        except TimeoutError:
            if not deadline.expired():
                raise
            raise Moved(f"the instance was told to restart, on {self._assigned}") from None
        finally:
            self._running = None
