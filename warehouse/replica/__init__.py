"""The DuckDB target of a stream.

Rows are in tables of a hidden schema, under generated names. What users query is a view of each.
So publishing and renaming cost the same at any size, and no source name reaches a table's storage.

Start reading at `target.py`.
"""

from warehouse.replica.names import HIDDEN_SCHEMA, is_hidden

__all__ = ["HIDDEN_SCHEMA", "is_hidden"]
