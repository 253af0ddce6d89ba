"""The psql commands that an import follows or ignores.

None of them reads a file or runs a program.
"""

from __future__ import annotations

import re

from boreal.errors import BadUsage
from data_import.files.script import Command
from data_import.files.syntax import decoded, pattern, shown

_CONNECT = pattern(
    rb"""\\c(?:onnect)?(?:\s+(?:-reuse-previous=on "dbname=(?:([\w.]+)|'(.*)')"|"""
    rb"""("(?:[^"]|"")+"|'[^'=:]+'|[^\s;=:'"`\\]+)(?:\s+(<name>|-))?))?[\s;]*(?:\s--.*)?"""
)
_IGNORED = re.compile(
    rb"\\(?:(?:un)?restrict|q?echo|warn|timing|pset|conninfo|list|[altxz]\+?|d[a-zA-Z+]*"
    rb"|(?:un)?set\s+(?i:ON_ERROR_\w+|ECHO\w*|QUIET|VERBOSITY|SHOW_CONTEXT))"
    rb"(?:[\s;](?:[^\\]|\\n)*)?"
)
"""The psql commands that are ignored.

They change only what it prints, or whether errors stop it.
"""


def connection_of(command: Command) -> tuple[str, str] | None:
    r"""Parse `\connect` into (database, user), each empty if unchanged; None for another
    command.
    """
    if not (found := _CONNECT.fullmatch(command.text)):
        return None
    if escaped := found[1] or found[2]:
        return decoded(re.sub(rb"\\(.)", rb"\1", escaped.replace(b'""', b'"'))), ""
    return _argument(found[3] or b"-"), _argument(found[4] or b"-")


def check_ignored(command: Command) -> None:
    """Raise BadUsage unless the psql command can be ignored, having no effect on the database."""
    if not _IGNORED.fullmatch(command.text):
        raise BadUsage(
            f"line {command.line} has the psql command {shown(command.text.split()[0])}, and an "
            "import uses no other files, servers, programs or variables. Replace it with SQL, or "
            "run the script with `boreal create NAME` and `boreal psql --cluster NAME -- -f FILE`"
        )


def _argument(text: bytes) -> str:
    r"""Unquote an argument of `\connect`, where `-` gives "".

    Unlike in SQL, its case is always kept.
    """
    if (quote := text[:1]) in {b'"', b"'"}:
        return decoded(text[1:-1].replace(quote * 2, quote))
    return "" if text == b"-" else decoded(text)
