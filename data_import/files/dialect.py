"""Guesses a script's SQL dialect from its start, if it has no dump header. Pure."""

from __future__ import annotations

import re

from boreal.engines import MYSQL, POSTGRES

_STRING_OR_COMMENT = re.compile(
    rb"(?s)'[^'\\]*+(?:\\.[^'\\]*+)*(?:'|\\?\Z)|\"[^\"\n]*+\"|--[^\n]*+|/\*(?!!).*?(?:\*/|\Z)"
    rb"|(?<![^\n])(#)[^\n]*+|(`)[^`\n]*+`|(?i:(\bstdin\b)[^\n;]*;\r?\n.*)"
)
"""The pattern of strings, comments, quoted names and COPY's rows, which are ignored.

Its groups are kept, since they reveal the dialect.
"""
_FIRST_WORD = re.compile(
    rb"(?i)[\s;#]*+(/\*!|\\[a-z]|(?:create|drop|alter|insert|replace|update|delete|truncate|select"
    rb"|with|set|reset|use|begin|start|commit|lock|copy|do|call|grant|revoke|comment|show|flush"
    rb"|delimiter|source|pragma)[\s;`])"
)
_SIGNS = {
    POSTGRES: (
        rb"^\\[a-z]|::\w|\bstdin\b|\b(?:as|do)\s+\$\w*\$|\bowner\s+to\b|\bas\s+identity\b"
        rb"|\b(?:bigserial|bytea|jsonb|timestamptz|plpgsql|pg_catalog|search_path|client_encoding)\b"
        rb"|\bcreate\s+(?:extension|sequence|type|domain)\b|\bcomment\s+on\b|\bpublic\.|\bserial\b"
    ),
    MYSQL: (
        rb"`|/\*!|^#|(?:^|;)[ \t]*(?:use|delimiter)\s+[\w;/$|]|\bengine\s*=|\bset\s+@|\bifnull\("
        rb"|\b(?:auto_increment|unsigned|(?:tiny|medium|long)(?:int|text|blob)|utf8mb4|sql_mode)\b"
        rb"|int\s*\(\d|\bdatabase\s+if\s+not\b|\block\s+tables\b|\binsert\s+ignore\b"
        rb"|\w[ \t]+(?<!as )(?:datetime\s*[,)]|datetime\s+(?:not|null|default)\b|enum\s*\()"
    ),
}
_OTHERS = {
    "SQL Server": rb"^go\r?$|\[dbo\]\.",
    "SQLite": rb"^pragma\s|\bkey\s+autoincrement\b",
    "Oracle": rb"\bvarchar2\s*\(",
}


def dialect_of(head: bytes) -> str | None:
    """Guess the engine or other product whose SQL a script is; empty if it fits any, None if not
    SQL.
    """
    code = _STRING_OR_COMMENT.sub(rb"\1\2\3 ", head)
    if not _FIRST_WORD.match(code):
        return None
    counts = {
        name: len(re.findall(signs, code, re.IGNORECASE | re.MULTILINE))
        for name, signs in (_SIGNS | _OTHERS).items()
    }
    if others := [name for name in _OTHERS if counts[name]]:
        return others[0]
    return max(_SIGNS, key=counts.__getitem__) if any(counts.values()) else ""
