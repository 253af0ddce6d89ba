"""MySQL 8.4: its WAL items, InnoDB's page format and redo, its settings and its installation.

Start reading at `innodb/items.h`.
"""
