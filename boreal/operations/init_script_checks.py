"""Refuses an init script that its interpreter would misread, before the fleet is created.

A script reaches psql, mysql or bash as the bytes that it is: a dump may hold binary values, or name
its own encoding.
"""

from __future__ import annotations

import gzip
import zlib
from pathlib import Path

from boreal.errors import BadUsage
from boreal.system import user_text

_FIRST_LINE_BYTES = 4096


def check(script: Path) -> None:
    """Raise BadUsage if an init script cannot be read, or was saved in a form that cannot run."""
    try:
        with gzip.open(script) if script.suffix == ".gz" else script.open("rb") as file:
            first_line = file.readline(_FIRST_LINE_BYTES)
    except (OSError, EOFError, zlib.error) as error:
        raise BadUsage(f"the init script {script} cannot be read: {error}") from error
    encoding = user_text.encoding_of(first_line)
    if not encoding.startswith("utf-8"):
        raise BadUsage(
            f"the init script {script} is in {encoding.upper()}, as `>` in Windows PowerShell "
            "writes it. Save it as UTF-8, or dump again with `pg_dump --file` or "
            "`mysqldump --result-file`"
        )
    if script.suffix == ".sh" and (encoding != "utf-8" or first_line.endswith(b"\r\n")):
        raise BadUsage(
            f"the init script {script} has CRLF line ends or a byte order mark, which bash takes "
            "for part of the commands. Save it with LF and without the mark, as `dos2unix` does"
        )
