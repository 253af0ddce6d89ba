"""Imports a PostgreSQL server that nobody writes to, by one copy without replication."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property

from boreal.client.control import Place
from boreal.engines import POSTGRES
from boreal.engines.majors import Major
from boreal.engines.postgres.relations import NOT_RDSADMIN
from boreal.errors import BorealError
from boreal.names import DATABASE, MASTER_USER
from data_import.postgres.capabilities import Capabilities
from data_import.postgres.checks import check_contents, matching, relations
from data_import.postgres.contents import BEGIN_SNAPSHOT, copy_database, major_version
from data_import.postgres.databases import check_database, cluster_locale, read_database
from data_import.postgres.roles import check_roles, create_roles, read_roles
from data_import.postgres.search_path import check_functions
from data_import.postgres.server import Server, column, run
from data_import.source import Finding, Job, left_behind, note, refused

OLDEST_VERSION = 13
_DATABASES = f"""
select datname from pg_database where datname <> 'template0' and {NOT_RDSADMIN} and {{}} order by 1
"""  # noqa: S608
_USABLE = "datallowconn and datconnlimit <> -2 and datname <> 'template1'"
_INITIAL = (DATABASE, "template1")
_NAMESAKE = (
    left_behind("the password, memberships and settings of the role that is the master user here"),
    f"select rolname from pg_roles where rolname = '{MASTER_USER}'",  # noqa: S608
)


class OneShot:
    """A `Source` that is copied once: the database that `conninfo` names, or all if it names
    none.
    """

    engine = POSTGRES

    def __init__(self, conninfo: str, place: Place, major: Major) -> None:
        self._server = Server.parse(conninfo)
        self._first = self._server.at(self._server.database or DATABASE)
        self._place, self._major = place, major

    @property
    def address(self) -> str:
        """The source's URL without the password."""
        return self._server.address

    def check(self) -> Sequence[Finding]:
        """Inspect the roles and each database."""
        with self._first.session() as source:
            if (major := major_version(source)) < OLDEST_VERSION:
                return [refused(f"PostgreSQL {major} is older than {OLDEST_VERSION}; use pg_dump")]
            findings = check_roles(read_roles(source))
            findings += matching(source, _NAMESAKE)
            names = column(source, _DATABASES.format("true"))
        if others := [name for name in names if self._is_left_behind(name)]:
            findings.append(left_behind("other databases", others))
        findings.append(note("the server's configuration is not copied; see `boreal settings`"))
        for name in self._databases:
            findings += self._check_database(name)
        return list(dict.fromkeys(findings))

    def cluster_locale(self) -> str:
        """The locale of the database `postgres`, if that is copied; else empty."""
        if DATABASE not in self._databases:
            return ""
        with self._server.at(DATABASE).session() as source:
            return cluster_locale([read_database(source)], self._capabilities)

    def copy(self, job: Job) -> None:
        """Copy the roles, then each database as of one snapshot."""
        with self._first.session() as source, Server.of(job.target).session() as target:
            create_roles(target, read_roles(source))
        for name in self._databases:
            server = self._server.at(name)
            with server.session() as source:
                run(source, BEGIN_SNAPSHOT)
                copy_database(server, source, job, self._capabilities)

    def _is_left_behind(self, database: str) -> bool:
        """Whether a database is not copied although it may hold data."""
        if database in self._databases:
            return False
        if database not in _INITIAL:
            return True
        try:
            with self._server.at(database).session() as source:
                return bool(column(source, relations("true")))
        except BorealError:
            return True

    def _check_database(self, name: str) -> Iterator[Finding]:
        with self._server.at(name).session() as source:
            yield from check_database(read_database(source), self._capabilities)
            yield from check_functions(self._server.at(name), source, self._major)
            for finding in check_contents(source, self._capabilities):
                where = "" if self._server.database else f"{name}: "
                names = tuple(where + each for each in finding.objects)
                yield Finding(severity=finding.severity, text=finding.text, objects=names)

    @cached_property
    def _databases(self) -> list[str]:
        if self._server.database:
            return [self._server.database]
        with self._first.session() as source:
            return column(source, _DATABASES.format(_USABLE))

    @cached_property
    def _capabilities(self) -> Capabilities:
        return Capabilities.of(self._place, self._major)
