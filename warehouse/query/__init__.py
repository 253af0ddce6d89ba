"""Namespaces of DuckDB databases, and users' SQL statements on them.

Statements share their DuckDB instance with replication, because only one process can open a
database. These things confine them:

1. DuckDB never sees the user's text, only SQL that `translation` generates from a syntax tree with
   known kinds of nodes, listed functions, and tables that `resolution` has resolved.
2. DuckDB's own parser must find one statement of the expected type in that SQL.
3. A transaction is read-only, or has already written to a writable database. DuckDB lets it write
   to no second one.
4. The instance has no extensions, no network and no files outside its directory, and its settings
   are locked.
5. `watchdog` interrupts a statement that takes too much time, memory or disk.

Start reading at `namespaces.py`.
"""
