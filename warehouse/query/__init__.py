"""Namespaces of DuckDB databases, and users' SQL statements on them.

Statements share their DuckDB instance with replication, because only one process can open a
database. These things confine them:

1. DuckDB never sees the user's text, only SQL that `translation` generates from a syntax tree: of a
   known kind of statement, with every table's name resolved by `resolution`.
2. `guard` checks that SQL again with DuckDB's own parser and tokenizer.
3. A transaction is read-only, or has already written to a writable database. DuckDB lets it write
   to no second one.
4. The instance has no extensions, no network and no files outside its directory, and its settings
   are locked.
5. `watchdog` interrupts a statement that takes too much time, memory or disk.
"""
