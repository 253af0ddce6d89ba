"""One writer's major upgrade: checked while it serves, and carried out after it has stopped."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import psycopg

from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.errors import BadUsage, BorealError, Failed, NotNow, ProcessFailed
from boreal.observability import logs
from boreal.types import Lsn, VolumeId
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig
from compute_node.engines.postgres.major_upgrade import checks, preserved
from compute_node.engines.postgres.major_upgrade.conversion import Conversion
from compute_node.engines.postgres.major_upgrade.trial_restore import try_restore
from compute_node.engines.postgres.server.admin_session import AdminSessions
from compute_node.storage.volume_client import VolumeClient

_UNREADABLE = "the writer cannot check its databases"

_log = logs.Log()


class MajorUpgrade:
    """One writer's major upgrade.

    The steps, in order, are `check`, `check_drained`, a clean shutdown, and `convert`.
    """

    def __init__(
        self, config: ComputeConfig, binaries: PostgresBinaries, server: AdminSessions
    ) -> None:
        self._config = config
        self._binaries = binaries
        self._server = server
        self._target: PostgresBinaries | None = None
        self._trial_lock = asyncio.Lock()
        self._checked: tuple[checks.UserFiles, preserved.Preserved] | BorealError = Failed(
            "the writer could not be drained"
        )

    async def check(self, build: str) -> str:
        """Check that the databases can be upgraded to `build`, and return a warning or "".

        Raises BadUsage if they cannot, and NotNow if the server does not answer.
        """
        self._target = await asyncio.to_thread(find_binaries, self._config.engine_dir, build)
        try:
            await self._check()
            warning = await checks.warning(self._server, self._binaries, self._target)
            async with self._trial_lock:  # a cancelled call may still be removing the workspace
                reasons = await try_restore(self._config, self._server, self._target)
        except psycopg.Error as error:
            raise NotNow(f"{_UNREADABLE}: {error}") from error
        except (ProcessFailed, OSError) as error:
            raise BadUsage(f"the writer cannot try the new version: {error}") from error
        if reasons:
            raise BadUsage("; ".join(reasons))
        if warning:
            _log.warning("the upgrade will leave work for the user", what=warning)
        return warning

    async def check_drained(self) -> None:
        """Repeat the upgrade's checks once the writer has no clients. `convert` raises
        any failure.
        """
        try:
            self._checked = await self._check(), await preserved.read(self._server)
        except psycopg.Error as error:
            self._checked = NotNow(f"{_UNREADABLE}: {error}")
        except BorealError as error:
            self._checked = error

    async def convert(
        self,
        storage: VolumeClient,
        clean_end: Lsn | None,
        volume: VolumeId,
        view: ClusterView,
        progress: Callable[[str], None],
    ) -> int:
        """Create `volume` as the upgraded copy of the volume of `storage`; return its system
        identifier.
        """
        if isinstance(self._checked, BorealError):
            raise self._checked
        if clean_end is None or self._target is None:
            raise Failed("the writer did not shut down cleanly; its log says why")
        files, statements = self._checked
        conversion = Conversion(self._config, storage, clean_end, files, progress)
        return await conversion.run(self._binaries, self._target, statements, volume, view.members)

    async def _check(self) -> checks.UserFiles:
        if self._target is None:
            raise BadUsage("this writer has not checked the new build")
        return await checks.check(self._server, self._binaries, self._target)
