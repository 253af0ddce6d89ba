"""PostgreSQL: WAL and page formats, redo, binaries and settings."""
