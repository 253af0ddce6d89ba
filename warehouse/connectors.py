"""Chooses the source and the destination of each stream."""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from boreal.engines import POSTGRES
from warehouse.interfaces import Connect, Destination, Export, Includes, Source, Target
from warehouse.query.namespaces import Namespaces
from warehouse.replication.record import Record
from warehouse.replication.stored import describe
from warehouse.sources.mysql.source import MysqlSource
from warehouse.sources.postgres import PostgresSource

if TYPE_CHECKING:
    from warehouse.iceberg.target import IcebergTarget


@dataclass(frozen=True, slots=True)
class EngineConnectors:
    """The `Connectors` for PostgreSQL and MySQL sources, and for DuckDB and Iceberg targets."""

    namespaces: Namespaces
    iceberg_dir: Path

    def source(self, record: Record, database: str, connect: Connect, includes: Includes) -> Source:
        """Make a stream's source for the integration's database engine."""
        if record.engine == POSTGRES:
            return PostgresSource(connect, record.stream_id(database), database, includes)
        return MysqlSource(connect, record.stream_id(database), includes)

    def destination(self, record: Record, database: str) -> Destination:
        """Make a stream's destination: the integration's Iceberg URL, or else its namespace."""
        if record.iceberg_url:
            return _Iceberg(self.iceberg_dir / record.stream_id(database), record, database)
        return _InNamespace(self.namespaces, record, database)


@dataclass(frozen=True, slots=True)
class _InNamespace:
    namespaces: Namespaces
    record: Record
    source_database: str

    def open(self) -> Target:
        record, database = self.record, self.source_database
        default_name = record.streams[database]
        return self.namespaces.target(record.namespace, record.id, database, default_name)

    def database(self) -> str:
        record = self.record
        return self.namespaces.database_name(record.namespace, record.id, self.source_database)

    def export(self) -> Export:
        return Export()

    def release(self, *, keep_exported: bool) -> None:
        """Do nothing, because the DuckDB database stays until a user drops it."""


@dataclass(slots=True)
class _Iceberg:
    directory: Path
    record: Record
    source_database: str
    target: IcebergTarget | None = None

    def open(self) -> Target:
        from warehouse.iceberg.target import IcebergTarget  # pyiceberg is slow to import

        self.target = IcebergTarget(
            self.directory, self.record.iceberg_url, self.record.id, self.source_database, describe
        )
        return self.target

    def database(self) -> str:
        return ""

    def export(self) -> Export:
        return self.target.status() if self.target else Export()

    def release(self, *, keep_exported: bool) -> None:
        self.target = None
        if self.directory.exists():
            if not keep_exported:
                from warehouse.iceberg.target import remove_exported

                remove_exported(self.directory, self.record.iceberg_url, self.record.id)
            shutil.rmtree(self.directory)
