"""PostgreSQL's implementation of the `Engine` interface of `compute_node.engines`."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

import psycopg
from prometheus_client import Metric

from boreal.engines import POSTGRES
from boreal.engines.postgres.binaries import find_binaries
from boreal.engines.postgres.installation import resolve
from boreal.engines.postgres.settings import parse
from boreal.model.instance_cache import mark_encrypted
from boreal.rpc.generated import compute_pb2, replicator_pb2
from boreal.system.files import make_public_directory
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig, Settings
from compute_node.engines import Engine, Instance, InstanceSpec
from compute_node.engines.physical_source import PhysicalSource
from compute_node.engines.postgres import shim
from compute_node.engines.postgres.bundles.create_volume import create_volume
from compute_node.engines.postgres.instance import PostgresInstance
from compute_node.engines.postgres.major_upgrade.pg_upgrade import Workspace
from compute_node.engines.postgres.metrics import disk_metrics
from compute_node.engines.postgres.server import orphans
from compute_node.engines.postgres.server.configuration import extension_library
from compute_node.engines.postgres.server.user_settings import UserSettings
from compute_node.orders import Order


class PostgresEngine(Engine):
    """Stock PostgreSQL with Boreal's shim and extension."""

    name = POSTGRES
    errors = (psycopg.Error,)

    def __init__(self, config: ComputeConfig) -> None:
        super().__init__(config)
        make_public_directory(config.engine_dir)
        binaries = self._binaries = find_binaries(config.engine_dir, resolve(config.postgres))
        extension_library(config.engine_dir, binaries.major)  # fails now if it is missing
        self._shim = shim.install(config.engine_dir, binaries.major)
        self._settings = UserSettings(self.config, binaries)
        self.info = compute_pb2.Engine(
            version=binaries.version, origin=binaries.origin, extensions=binaries.extensions
        )

    @property
    def volume_engine(self) -> str:
        """The name of the WAL and page formats in `boreal.engines`, which depends on the major
        version.
        """
        return self._binaries.major.volume_engine

    @staticmethod
    def parse_settings(items: Iterable[str]) -> Settings:
        """Parse `--setting NAME=VALUE` options, and lowercase the names as in pg_settings."""
        return tuple(parse(items).items())

    @classmethod
    def physical_source(cls, access: replicator_pb2.SourceAccess, major: int, /) -> PhysicalSource:
        """Return a source that imports a stock PostgreSQL by base backup and streaming
        replication.
        """
        from compute_node.engines.postgres.physical_import.source import PostgresSource

        return PostgresSource(access.conninfo, access.slot, access.superuser, major)

    async def bootstrap(self, order: Order, view: ClusterView) -> int:
        """Run initdb, import its pages, and store the first bundle."""
        return await create_volume(
            self.config, self._binaries, order.volume, order.epoch, view.members, view.locale
        )

    def new_instance(self, spec: InstanceSpec) -> Instance:
        """Create a PostgreSQL instance that will start with the settings accepted so far."""
        spec.storage.on_encrypted = lambda: mark_encrypted(self.config.data_dir)
        return PostgresInstance(self.config, self._binaries, self._shim, self._settings, spec)

    async def kill_orphans(self) -> None:
        """Kill every PostgreSQL process that runs in PGDATA, or for a major upgrade."""
        await orphans.kill_orphans(self.config.pgdata)
        await Workspace(self.config).remove()

    async def apply_settings(self, chosen: Mapping[str, str]) -> None:
        """Validate the cluster's settings by a trial start of PostgreSQL, and keep the valid
        ones.
        """
        await self._settings.take(self.config, chosen, self.capacity)

    async def apply_settings_for_start(self, chosen: Mapping[str, str]) -> None:
        """Apply the settings, and wait for their trial start, which a heartbeat does not."""
        await self._settings.wait_for_trial()  # of older settings
        await self.apply_settings(chosen)
        await self._settings.wait_for_trial()

    def has_applied(self, instance: Instance | None, chosen: Mapping[str, str]) -> bool:
        """Whether `chosen` was validated, and the server was told to reload the result."""
        return (
            isinstance(instance, PostgresInstance)
            and self._settings.has_validated(chosen)
            and instance.settings == self._settings.accepted
        )

    async def describe_settings(
        self, instance: Instance | None, proposed: Mapping[str, str], names: Collection[str]
    ) -> list[compute_pb2.SettingState]:
        """Return the state that the settings `names` would have if `proposed` were applied.

        Values come from pg_settings, so this raises NotNow until the instance serves.
        """
        postgres = None
        if isinstance(instance, PostgresInstance) and instance.takes_clients:
            postgres = instance.postgres
        return await self._settings.describe(postgres, proposed, names)

    def disk_metrics(self) -> Iterator[Metric]:
        """Yield the metric of the disk space that relation files take."""
        return disk_metrics(self.config.pgdata)


ENGINE = PostgresEngine
