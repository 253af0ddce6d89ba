"""The components that an instance shares with its roles, reader and writer."""

from __future__ import annotations

from dataclasses import dataclass

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.types import Lsn
from compute_node.config import ComputeConfig
from compute_node.engines.live_wal.log_source import LogSource
from compute_node.engines.postgres.cache_reuse.record import mark_reusable
from compute_node.engines.postgres.pages.service import PageService
from compute_node.engines.postgres.server.capacity import Capacity
from compute_node.engines.postgres.server.hot_pages import HotPages
from compute_node.engines.postgres.server.prewarm import AutoPrewarm
from compute_node.engines.postgres.server.server import Postgres
from compute_node.engines.postgres.walsender.delayed_wal import DelayedWal
from compute_node.engines.postgres.walsender.server import WalSender
from compute_node.incarnation import Incarnation
from compute_node.lease import Lease
from compute_node.storage.volume_client import VolumeClient


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceContext:
    """One restored PostgreSQL and the agent's services for it. The instance closes them."""

    config: ComputeConfig
    binaries: PostgresBinaries
    incarnation: Incarnation
    storage: VolumeClient
    postgres: Postgres
    source: LogSource
    """The volume's durable WAL."""
    delayed_wal: DelayedWal
    walsender: WalSender
    """The walsender that serves `delayed_wal` to PostgreSQL's walreceiver."""
    pages: PageService
    lease: Lease
    prewarm: AutoPrewarm
    hot_pages: HotPages
    capacity: Capacity
    restored_redo: Lsn
    """The LSN at which replay began."""
    restored_end: Lsn
    """The end LSN of the bundle that the instance was restored from."""

    def admit_clients(self) -> None:
        """Start to accept clients, in either role."""
        mark_reusable(self.config, self.storage.volume, self.restored_redo)
        self.postgres.admit_clients()
        self.prewarm.begin()
        self.hot_pages.on_serving()
