"""A PostgreSQL database as the source of a stream: docs/internals/zero-etl-postgresql.md."""

from warehouse.sources.postgres.source import PostgresSource

__all__ = ["PostgresSource"]
