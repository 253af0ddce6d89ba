"""One writer's major upgrade: checked while it serves, and carried out after it has stopped."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import psycopg

from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.errors import BadUsage, BorealError, Failed, NotNow
from boreal.types import Lsn, VolumeId
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig
from compute_node.engines.postgres.major_upgrade import checks
from compute_node.engines.postgres.major_upgrade.conversion import Conversion
from compute_node.engines.postgres.server.admin_session import AdminSessions
from compute_node.storage.volume_client import VolumeClient


class MajorUpgrade:
    """The steps, in order: `check`, `check_drained`, a clean shutdown, and `convert`."""

    def __init__(
        self, config: ComputeConfig, binaries: PostgresBinaries, server: AdminSessions
    ) -> None:
        self._config = config
        self._binaries = binaries
        self._server = server
        self._target: PostgresBinaries | None = None
        self._checked: checks.UserFiles | BorealError = Failed("the writer could not be drained")

    async def check(self, build: str) -> None:
        """Raise BadUsage unless the databases can be upgraded to that build. NotNow."""
        self._target = await asyncio.to_thread(find_binaries, self._config.engine_dir, build)
        await self._check()

    async def check_drained(self) -> None:
        """Check again, now that no client can change anything. `convert` raises a failure."""
        try:
            self._checked = await self._check()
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
        """Make `volume` from that of `storage`; return its system identifier."""
        if isinstance(self._checked, BorealError):
            raise self._checked
        if clean_end is None or self._target is None:
            raise Failed("the writer did not shut down cleanly; its log says why")
        conversion = Conversion(self._config, storage, clean_end, self._checked, progress)
        return await conversion.run(self._binaries, self._target, volume, view.members)

    async def _check(self) -> checks.UserFiles:
        if self._target is None:
            raise BadUsage("this writer has not checked the new build")
        try:
            return await checks.check(self._server, self._config.pgdata, self._target)
        except psycopg.Error as error:
            raise NotNow(f"the writer cannot check its databases: {error}") from error
