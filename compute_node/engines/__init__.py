"""The interfaces that a database engine implements for the agent.

The agent, its orders and heartbeats, the lease, `shipping` and `storage` are the same for every
engine. An engine is a subpackage whose module `engine` exports `ENGINE`, a subclass of `Engine`.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Collection,
    Iterable,
    Iterator,
    Mapping,
)
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from importlib import import_module
from typing import ClassVar

from prometheus_client import Metric

from boreal.engines import lookup
from boreal.errors import BadUsage
from boreal.model.capacity import CapacityRange
from boreal.rpc.generated import compute_pb2, replicator_pb2
from boreal.types import Lsn, NodeName, VolumeId
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig, Settings
from compute_node.engines.physical_source import PhysicalSource
from compute_node.iam_auth import Check
from compute_node.incarnation import Incarnation
from compute_node.metrics import IoCounts
from compute_node.orders import Order, Orders
from compute_node.replay_delay import ReplayDelay
from compute_node.sampling import Sampler
from compute_node.scaling.resources import Resources
from compute_node.storage.bundle_choice import BundleChoice
from compute_node.storage.volume_client import BundlePut, VolumeClient


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceSpec:
    """The objects that the agent gives an instance for one incarnation. The agent closes
    `storage`.
    """

    storage: VolumeClient
    incarnation: Incarnation
    orders: Orders
    bundle_choice: BundleChoice
    view: ClusterView
    """The cluster view at the instance's start. Later ones arrive through `Instance.update`."""
    report_now: Callable[[], None]
    """The callback that sends a heartbeat at once. It does not block."""
    check_token: Check
    """The callback that accepts or refuses a login with an IAM token."""
    call_aws: Callable[[asyncio.StreamReader, asyncio.StreamWriter], None]
    """The callback that takes the connection of a session that calls S3 or Lambda."""
    replay_delay: ReplayDelay


class Instance(ABC):
    """One incarnation of a database server, restored from storage, as a reader or the writer."""

    @abstractmethod
    async def run(self) -> None:
        """Restore, serve, and follow the orders, moving the incarnation through its states.

        Returns after `request_stop` or after stepping down. Raises ProcessFailed if the server
        exits, StaleEpoch if another writer takes over, Moved if the cluster switches volumes.
        """

    @abstractmethod
    def request_stop(self) -> None:
        """Make `run` shut down cleanly."""

    @abstractmethod
    async def update(self, view: ClusterView) -> None:
        """Apply the latest heartbeat response."""

    @property
    @abstractmethod
    def takes_clients(self) -> bool:
        """Whether clients may connect."""

    @property
    @abstractmethod
    def server_pid(self) -> int:
        """The process id of the database server; 0 while none runs. Any thread may read it."""

    @property
    def resources(self) -> Resources | None:
        """The server's CPU and memory controls, or None while no server runs.

        Each server process has its own object.
        """
        return None

    @property
    def is_preparing_delay(self) -> bool:
        """Whether the instance serves as a reader, and its replay delay is not yet in effect."""
        return False

    @property
    @abstractmethod
    def has_served(self) -> bool:
        """Whether the instance has reached the role that the control plane last assigned to it.

        That shows that the bundle it started from is usable.
        """

    @property
    @abstractmethod
    def bundle_end(self) -> Lsn:
        """The end LSN of the newest bundle that the instance knows; 0 before it has read one."""

    @abstractmethod
    def status(self, *, links: bool = True) -> compute_pb2.ComputeStatus:
        """Return the instance's status, without the field `engine`.

        `links` adds the state of the writer's links to the storage nodes, which is the costly part.
        """

    @abstractmethod
    def metrics(self) -> Iterator[Metric]:
        """Yield the metrics of the server and of the instance's role. Runs on the event loop."""

    @abstractmethod
    async def refresh_statistics(self) -> None:
        """Refresh the server statistics that `metrics` reports. The caller must set a timeout."""

    @abstractmethod
    def io_counts(self) -> IoCounts:
        """Return the I/O counts since the instance was created.

        They never fall, and can be read after `run` has ended.
        """

    @abstractmethod
    async def activity(self) -> compute_pb2.Activity:
        """Client activity, for auto-pause. A server that does not answer counts as busy."""

    @abstractmethod
    def prepare_pause(self, seen: compute_pb2.Activity) -> AbstractAsyncContextManager[None]:
        """Return a context in which no client is or can be connected, and a clean stop loses
        nothing.

        Raises NotNow if there was activity since `seen`, or if a stop would lose data.
        """

    @abstractmethod
    def sampler(self) -> AbstractAsyncContextManager[Sampler]:
        """Open a sampler for Performance Insights. Its session does not count as client
        activity.
        """

    @abstractmethod
    def follow(
        self, reports: AsyncIterator[compute_pb2.FollowerReport]
    ) -> AsyncGenerator[compute_pb2.LogPiece]:
        """Stream the durable log to a reader's agent. Raises NotWriter."""

    @abstractmethod
    def replicate(
        self, reports: AsyncIterator[compute_pb2.ReplicateReport]
    ) -> AsyncIterator[compute_pb2.ReplicatePiece]:
        """Stream the durable log to the replicator, for other regions. Raises NotWriter."""

    @abstractmethod
    async def take_bundle(self) -> BundlePut:
        """Take a bundle and store it on a write quorum. Writer only."""

    @abstractmethod
    async def discard_history(self) -> None:
        """Give up the volume's states before the present one. Writer only."""

    @abstractmethod
    async def list_hot_pages(self) -> str:
        """Return the list of pages in the buffer pool, for a reader's prewarm. Writer only."""

    @abstractmethod
    def verify(self, nodes: Collection[NodeName]) -> AsyncGenerator[compute_pb2.VerifyEvent]:
        """Compare the server's pages with those of `nodes` (empty: all). Writer only."""

    async def grant_integration(self) -> compute_pb2.IntegrationLogin:
        """Create or repair the warehouse's account, and return its login. Writer only.

        Logins that this instance returned earlier stay valid.
        """
        raise BadUsage("this engine cannot be the source of an integration")

    async def control_import(
        self,
        request: compute_pb2.ControlImportRequest,  # noqa: ARG002
    ) -> compute_pb2.ImportChannel:
        """Control the replication from an import's source, if the engine needs it. Writer only."""
        raise BadUsage("this engine's agent has no import channel")

    async def check_upgrade(self, build: str) -> str:  # noqa: ARG002
        """Check that `upgrade` could go to `build`, and return a warning or "". Writer only.

        Raises BadUsage if it could not.
        """
        raise BadUsage("this engine has one major version")

    async def upgrade(
        self,
        volume: VolumeId,  # noqa: ARG002
        view: ClusterView,  # noqa: ARG002
        progress: Callable[[str], None],  # noqa: ARG002
    ) -> int:
        """Create `volume` as an upgraded copy of the database, and return its system identifier.

        The target is the build last passed to `check_upgrade`. Call it once `run` has followed an
        UPGRADE order. The present volume stays as it is.
        """
        raise BadUsage("this engine has one major version")

    @abstractmethod
    async def control_blue_green(
        self, request: compute_pb2.BlueGreenRequest
    ) -> compute_pb2.BlueGreenResponse:
        """Take one step of a blue/green deployment. Writer only, also while it is drained."""


class Engine(ABC):
    """A database engine on one compute node. It outlives the node's incarnations."""

    name: ClassVar[str]
    """The engine's name, as a cluster's spec gives it."""
    errors: ClassVar[tuple[type[Exception], ...]] = ()
    """The exceptions of the engine's client library. They end an incarnation, not the agent."""
    info: compute_pb2.Engine
    """The engine's version and extensions, as reported to the control plane."""
    capacity: CapacityRange | None = None
    """The capacity range of a serverless instance. The agent updates it before `apply_settings`."""

    def __init__(self, config: ComputeConfig) -> None:
        """Keep `config`. Subclasses also find their binaries, and raise BadUsage for unusable
        ones.
        """
        self.config = config
        self.volume_settings: Mapping[str, str] = {}
        """The settings that are fixed in the volume that `bootstrap` has created."""

    @property
    def volume_engine(self) -> str:
        """The name under which `boreal.engines` has this engine's WAL and page formats."""
        return self.name

    @staticmethod
    @abstractmethod
    def parse_settings(items: Iterable[str]) -> Settings:
        """Parse `--setting NAME=VALUE` options."""

    @classmethod
    def physical_source(
        cls, _access: replicator_pb2.SourceAccess, _major: int, /
    ) -> PhysicalSource:
        """Return the source through which the replicator physically imports a running stock
        server.
        """
        raise BadUsage(f"{cls.name} has no physical import")

    @abstractmethod
    async def bootstrap(self, order: Order, view: ClusterView) -> int:
        """Create the volume that `order` names, with an empty database; return its system
        identifier.
        """

    @abstractmethod
    def new_instance(self, spec: InstanceSpec) -> Instance:
        """Create the instance for one incarnation, without starting it."""

    @abstractmethod
    async def kill_orphans(self) -> None:
        """Kill the processes of earlier incarnations. Raises ProcessFailed if one remains."""

    @abstractmethod
    async def apply_settings(self, chosen: Mapping[str, str]) -> None:
        """Validate the cluster's settings and keep the valid ones. Called for every heartbeat."""

    async def apply_settings_for_start(self, chosen: Mapping[str, str]) -> None:
        """Apply the settings, and return only when a server that starts now would have them."""
        await self.apply_settings(chosen)

    @abstractmethod
    def has_applied(self, instance: Instance | None, chosen: Mapping[str, str]) -> bool:
        """Whether new sessions get the valid dynamic settings among `chosen`, and no older ones."""

    @abstractmethod
    async def describe_settings(
        self, instance: Instance | None, proposed: Mapping[str, str], names: Collection[str]
    ) -> list[compute_pb2.SettingState]:
        """Return the state that the settings `names` would have if `proposed` were applied.

        Raises BadUsage for an invalid value.
        """

    @abstractmethod
    def disk_metrics(self) -> Iterator[Metric]:
        """Yield the metrics that need a scan of the data directory. Runs in a thread."""


def engine_named(name: str) -> type[Engine]:
    """Import and return the `Engine` class called `name`.

    An unknown name raises the error of `boreal.engines.lookup`.
    """
    engine: type[Engine] = import_module(f"{__name__}.{lookup(name).name}.engine").ENGINE
    return engine
