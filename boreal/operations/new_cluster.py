"""What a user can choose for a new, empty cluster."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from boreal.local.cluster import ClusterConfig
from boreal.local.ports import free_ports
from boreal.model.capacity import CapacityRange
from boreal.operations.reporter import Reporter
from boreal.operations.server_options import ServerOptions

if TYPE_CHECKING:
    from boreal.rpc.generated.catalog_pb2 import ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class NewCluster:
    """The options of `boreal create`. None stands for an option's default."""

    port: int | None = None
    capacity: CapacityRange | None = None
    pause_after_s: int | None = None
    """The idle time after which the cluster pauses; 0 for never."""
    encrypt: bool = False
    retention_days: int | None = None
    server: ServerOptions = field(default_factory=ServerOptions)
    settings: Mapping[str, str] = field(default_factory=dict)

    def start_fleet(
        self, data_dir: Path, readers: int, reporter: Reporter | None = None
    ) -> ClusterConfig:
        """Start a new fleet whose first cluster has these options, on a free port by default."""
        import asyncio

        from boreal.operations.lifecycle import bring_up  # `boreal exec` does without gRPC
        from boreal.operations.up_options import BackupOptions, EncryptionOptions, UpOptions

        port, reader_port = (self.port, None) if self.port else free_ports(2)
        options = UpOptions(
            data_dir=data_dir,
            postgres_port=port,
            reader_port=reader_port,
            readers=readers,
            capacity=self.capacity,
            encryption=EncryptionOptions(encrypt=self.encrypt),
            backups=BackupOptions(retention_days=self.retention_days),
            server=self.server,
            settings=self.settings,
        )
        config = bring_up(options, reporter)
        if self.pause_after_s is not None:
            asyncio.run(_set_pause_after(config, self.pause_after_s))
        return config


async def _set_pause_after(config: ClusterConfig, pause_after_s: int) -> None:
    from boreal.client.control import connect

    def change(spec: ClusterSpec) -> None:
        spec.pause_after_s = pause_after_s

    async with connect(config) as control:
        await control.catalog.update(config.name, change)
