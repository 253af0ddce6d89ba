"""PostgreSQL 16: WAL and page formats, redo, binaries and settings."""
