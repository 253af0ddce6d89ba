"""A MySQL 8.4 instance on a Boreal volume. docs/internals/mysql.md explains the design.

Start reading at `instance.py`.
"""
