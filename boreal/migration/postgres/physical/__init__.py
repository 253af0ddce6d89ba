"""A running stock PostgreSQL, imported whole by base backup and WAL."""
