"""Chooses the kind of source by the form of `--from`."""

from __future__ import annotations

import os
import re
from pathlib import Path

from boreal.client.control import Place
from boreal.errors import BadUsage
from boreal_cli.imports.source import Source

_SCHEME = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*)://")


def open_source(given: str, place: Place) -> Source:
    """The source that a URL or a path names. It connects to nothing yet. BadUsage."""
    scheme = found[1].lower() if (found := _SCHEME.match(given)) else ""
    if scheme in {"postgres", "postgresql"}:
        from boreal_cli.imports.postgres.live import LivePostgres

        return LivePostgres(scheme + given[len(scheme) :], place)
    if scheme == "mysql":
        raise BadUsage("a running MySQL cannot be imported; give --from the path of a mysqldump")
    # `given` may hold a password, so no message repeats what resembles a connection string.
    if not scheme and (not re.search("[@=]", given) or os.path.lexists(given)):
        from boreal_cli.imports.files.source import FileSource

        return FileSource(Path(given), place)
    raise BadUsage("--from takes a postgresql:// URL, or the path of an existing file")
