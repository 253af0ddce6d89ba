"""Database engines: the WAL and page formats of each."""
