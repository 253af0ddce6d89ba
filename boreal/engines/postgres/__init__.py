"""PostgreSQL: WAL and page formats, redo, binaries and settings.

Start reading at `wal/decoder.py`.
"""
