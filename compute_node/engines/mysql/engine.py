"""MySQL's implementation of the `Engine` interface of `compute_node.engines`."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

import pymysql
from prometheus_client import Metric

from boreal.engines import MYSQL, lookup
from boreal.engines.mysql.binaries import find_binaries
from boreal.engines.mysql.installation import resolve
from boreal.model import name_case
from boreal.model.instance_cache import mark_encrypted
from boreal.rpc.generated import compute_pb2
from boreal.system.files import make_public_directory
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig, Settings
from compute_node.engines import Engine, Instance, InstanceSpec
from compute_node.engines.mysql import shim
from compute_node.engines.mysql.bootstrap import create_volume
from compute_node.engines.mysql.instance import MysqlInstance
from compute_node.engines.mysql.metrics import disk_metrics
from compute_node.engines.mysql.server.configuration import data_directory
from compute_node.engines.mysql.server.server import PROGRAM
from compute_node.engines.mysql.server.user_settings import UserSettings
from compute_node.orders import Order
from compute_node.server_process import kill_processes_in


class MysqlEngine(Engine):
    """Stock MySQL 8.4 with Boreal's shim and plugin."""

    name = MYSQL
    errors = (pymysql.Error,)

    def __init__(self, config: ComputeConfig) -> None:
        super().__init__(config)
        make_public_directory(config.engine_dir)
        binaries = self._binaries = find_binaries(config.engine_dir, resolve(config.mysql))
        self._shim = shim.install(config.engine_dir)
        self._settings = UserSettings(config)
        self.info = compute_pb2.Engine(version=binaries.version, origin=binaries.origin)

    @staticmethod
    def parse_settings(items: Iterable[str]) -> Settings:
        """Parse `--setting NAME=VALUE` options, and spell the names as SHOW VARIABLES does."""
        return tuple(lookup(MYSQL).settings.parse(items).items())

    async def bootstrap(self, order: Order, view: ClusterView) -> int:
        """Initialize a data directory, import its pages, and store the first bundle."""
        lower_case = name_case.of_settings(dict(self._settings.options()))
        self.volume_settings = name_case.as_settings(lower_case)
        return await create_volume(
            self.config,
            self._binaries,
            order.volume,
            order.epoch,
            view.members,
            lower_case=lower_case,
        )

    def new_instance(self, spec: InstanceSpec) -> Instance:
        """Create a MySQL instance that will start with the settings accepted so far."""
        spec.storage.on_encrypted = lambda: mark_encrypted(self.config.data_dir)
        return MysqlInstance(self.config, self._binaries, self._shim, self._settings, spec)

    async def kill_orphans(self) -> None:
        """Kill any `mysqld` that runs in the data directory."""
        await kill_processes_in(data_directory(self.config), PROGRAM)

    async def apply_settings(self, chosen: Mapping[str, str]) -> None:
        """Accept the cluster's settings. A running server applies dynamic ones in the
        background.
        """
        self._settings.reconfigure(self.config)
        self._settings.take(chosen, self.capacity)

    def has_applied(self, instance: Instance | None, chosen: Mapping[str, str]) -> bool:
        """Whether the server's global variables were last set from `chosen`."""
        return instance is not None and chosen == self._settings.last_applied

    async def describe_settings(
        self, instance: Instance | None, proposed: Mapping[str, str], names: Collection[str]
    ) -> list[compute_pb2.SettingState]:
        """Return the state that the settings `names` would have if `proposed` were applied.

        A value that only the server can check is tried in a session.
        """
        server = instance.context.server if isinstance(instance, MysqlInstance) else None
        return await self._settings.describe(server.mysqld if server else None, proposed, names)

    def disk_metrics(self) -> Iterator[Metric]:
        """Yield the metric of the disk space that the data directory takes."""
        return disk_metrics(data_directory(self.config))


ENGINE = MysqlEngine
