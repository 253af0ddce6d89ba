"""MySQL's identifiers, system schemas and limits, as statements have them. Pure."""

from __future__ import annotations

import re

SYSTEM_SCHEMAS = ("mysql", "sys", "performance_schema", "information_schema")
MAX_STATEMENT_BYTES = 2**30
"""The longest statement that MySQL's protocol allows."""

NAME = rb"(`(?:[^`]|``)*`|\"(?:[^\"]|\"\")*\"|'[^']*'|[\w$.%\x80-\xff-]+)"
"""A pattern for an identifier, with or without quotes."""
LABELS = re.compile(rb"(?P<column>\n  %s (?:enum|set)\()(?P<labels>(?:x?'[^']*',?)+)" % NAME)
"""A pattern for an ENUM or SET column and its labels, as SHOW CREATE TABLE prints them."""


def unquote(name: bytes) -> str:
    """Remove the quotes from an identifier, and decode it."""
    quote = name[:1]
    if quote in {b"`", b'"', b"'"}:
        name = name[1:-1].replace(quote * 2, quote)
    return name.decode(errors="surrogateescape")
