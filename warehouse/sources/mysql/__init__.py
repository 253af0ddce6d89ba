"""A MySQL cluster as the source of an integration. See docs/internals/zero-etl-mysql.md."""
