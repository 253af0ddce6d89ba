"""What an instance lends to its roles, reader and writer."""

from __future__ import annotations

from dataclasses import dataclass

from boreal.engine import Engine
from boreal.types import Lsn
from compute_node.config import ComputeConfig
from compute_node.feed.log_source import LogSource
from compute_node.feed.server import Feed
from compute_node.kept.record import vouch
from compute_node.lease import Lease
from compute_node.life import Life
from compute_node.pages.service import PageService
from compute_node.postgres.capacity import Capacity
from compute_node.postgres.hot_pages import HotPages
from compute_node.postgres.server import Postgres
from compute_node.postgres.warmth import Warming
from compute_node.storage.fleet import Fleet


@dataclass(frozen=True, slots=True, kw_only=True)
class Parts:
    """One restored PostgreSQL and what serves it. All of it is the instance's to close."""

    config: ComputeConfig
    engine: Engine
    life: Life
    fleet: Fleet
    postgres: Postgres
    source: LogSource
    """The volume's log, as far as it is durable ..."""
    feed: Feed
    """... and how it gets into PostgreSQL."""
    pages: PageService
    lease: Lease
    warming: Warming
    hot_pages: HotPages
    capacity: Capacity
    restored_redo: Lsn
    """Where replay began."""
    restored_end: Lsn
    """The end of the bundle it was restored from."""

    def admit_clients(self) -> None:
        """Begin to serve, in whichever role."""
        vouch(self.config, self.fleet.volume, self.restored_redo)
        self.postgres.admit_clients()
        self.warming.begin()
        self.hot_pages.serves()
