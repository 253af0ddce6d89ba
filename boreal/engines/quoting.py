"""Quotes names and text for the SQL of PostgreSQL and DuckDB. Pure.

`psycopg.sql` gives the same results, but refuses text whose bytes are not UTF-8, which a database
in SQL_ASCII can hold. MySQL's names are quoted by `boreal.engines.mysql.tokens.quote_name`.
"""

from __future__ import annotations


def identifier(name: str) -> str:
    """Quote a name for PostgreSQL or DuckDB."""
    return '"' + name.replace('"', '""') + '"'


def literal(text: str) -> str:
    """Quote text for PostgreSQL. It means the same with any `standard_conforming_strings`."""
    quoted = standard_literal(text)
    return " E" + quoted.replace("\\", "\\\\") if "\\" in text else quoted


def standard_literal(text: str) -> str:
    """Quote text for DuckDB, in whose strings a backslash is an ordinary character."""
    return "'" + text.replace("'", "''") + "'"
