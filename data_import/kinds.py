"""Chooses the kind of source by the form of `--from`."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path

from boreal.client.control import Place
from boreal.engines import MYSQL
from boreal.engines.majors import Major
from boreal.engines.mysql.defaults import defaults_of as mysql_defaults
from boreal.engines.postgres.defaults import defaults_of as postgres_defaults
from boreal.errors import BadUsage
from data_import.source import Checked, Finding, LiveSource, Method, Severity, Source

_SCHEME = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*)://")
_POSTGRES = ("postgres", "postgresql")


def checked_source(
    given: str,
    place: Place,
    method: Method,
    major: Major,
    *,
    engine: str = "",
    allow_untested: bool = False,
) -> Checked:
    """Open the source by the method that fits it, and check it."""
    scheme = _scheme(given)
    if method is Method.AUTO and scheme in _POSTGRES:
        from data_import.postgres.choice import choose

        return choose(scheme + given[len(scheme) :], place, major, allow_untested=allow_untested)
    method = Method.LOGICAL if method is Method.AUTO else method
    source = open_source(given, place, method, major, engine=engine, allow_untested=allow_untested)
    return Checked(source=source, method=method, findings=source.check())


def check_settings(checked: Checked, major: Major, aurora_version: str) -> Sequence[Finding]:
    """Compare a running server's settings with those that a new cluster of this kind gets."""
    source = checked.source
    is_refused = any(each.severity is Severity.REFUSED for each in checked.findings)
    if is_refused or not isinstance(source, LiveSource):  # it may not even be readable
        return ()
    if source.engine == MYSQL:
        return source.check_settings(mysql_defaults(aurora_version))
    return source.check_settings(postgres_defaults(major, {}))


def open_source(
    given: str,
    place: Place,
    method: Method,
    major: Major,
    *,
    engine: str = "",
    allow_untested: bool = False,
) -> Source:
    """Return the source that a URL or a path names, without connecting to it.

    Raises BadUsage if `given` is neither, or does not suit `method`.
    """
    scheme = _scheme(given)
    if method is Method.PHYSICAL:
        if scheme not in _POSTGRES:
            raise BadUsage("--method physical needs a running PostgreSQL: postgresql://...")
        from data_import.postgres.physical.source import PhysicalPostgres

        return PhysicalPostgres(
            scheme + given[len(scheme) :], place, major, allow_untested=allow_untested
        )
    if scheme in _POSTGRES:
        from data_import.postgres.live import LivePostgres

        return LivePostgres(scheme + given[len(scheme) :], place, major)
    if scheme == "mysql":
        from data_import.mysql.live import LiveMysql

        return LiveMysql(given, place)
    # `given` may hold a password, so no message repeats what resembles a connection string.
    if not scheme and (not re.search("[@=]", given) or os.path.lexists(given)):
        from data_import.files.source import FileSource

        return FileSource(Path(given), place, engine, major)
    raise BadUsage("--from takes a postgresql:// or mysql:// URL, or the path of an existing file")


def _scheme(given: str) -> str:
    return found[1].lower() if (found := _SCHEME.match(given)) else ""
