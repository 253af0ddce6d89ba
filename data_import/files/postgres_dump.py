"""Imports a psql script or the output of pg_dump or pg_dumpall, with the master user's rights."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from boreal.client.control import Place
from boreal.engines.majors import Major
from boreal.errors import EngineError
from boreal.names import DATABASE
from data_import.files import archive
from data_import.files.compression import decompressed
from data_import.files.dump_plan import DumpPlan, Property, Step
from data_import.files.dump_session import DumpSession
from data_import.files.recognize import Kind
from data_import.files.script import items
from data_import.files.syntax import shown
from data_import.files.text import Text
from data_import.postgres.capabilities import Capabilities
from data_import.postgres.checks import NO_MAINTAIN
from data_import.postgres.contents import phase
from data_import.postgres.databases import (
    Database,
    Locale,
    check_database,
    cluster_locale,
    create_database,
)
from data_import.postgres.programs import client_for
from data_import.postgres.roles import create_roles
from data_import.postgres.search_path import DEFAULT_PATH
from data_import.postgres.server import Server, Session, explained
from data_import.progress import progress
from data_import.source import Finding, Job, left_behind, note, refused
from data_import.truncation import UNVERIFIED

_Statements = Iterator[tuple[str, Step]]


class PostgresDump:
    """A PostgreSQL dump as an import source.

    It is read once to check it, and again to restore it.
    """

    def __init__(self, path: Path, place: Place, major: Major, kind: Kind) -> None:
        self._path, self._kind = path, kind
        self._capabilities = Capabilities.of(place, major)
        self._plan = DumpPlan()

    def check(self) -> Sequence[Finding]:
        """Report what would be left behind.

        Raises BorealError if the dump is truncated or damaged.
        """
        if self._path.is_dir():
            archive.check_data_files(self._path)
        with self._read("checking the dump") as (self._plan, statements):
            for _statement in statements:
                pass
        return list(self._findings())

    def cluster_locale(self) -> str:
        """The locale that the dump names for the database `postgres`; else empty."""
        return cluster_locale(self._databases(), self._capabilities)

    def copy(self, job: Job) -> None:
        """Create the roles and databases, fill each database, then give it its properties."""
        with Server.of(job.target).session() as target:
            create_roles(target, self._plan.roles.all())
            for database in self._databases():
                create_database(target, database, self._capabilities)
        with self._read("restoring the dump") as (_plan, statements):
            sessions = itertools.groupby(statements, key=lambda pair: (pair[0], pair[1].connection))
            for (name, _), group in sessions:
                if name in self._plan.databases:  # else the dump only passes through it
                    with (
                        phase(job.reporter, f"{name}: schema, rows, indexes, privileges"),
                        explained("PostgreSQL"),
                        Server.of(job.target, name).connect() as target,
                    ):
                        path = self._plan.search_paths.get(name, DEFAULT_PATH)
                        DumpSession(target, job.reporter, path).run(step for _, step in group)
        with Server.of(job.target).session() as target:
            for each in self._plan.properties:
                _apply(target, each, job)

    @contextmanager
    def _read(self, what: str) -> Iterator[tuple[DumpPlan, _Statements]]:
        size_bytes = None if self._path.is_dir() else self._path.stat().st_size
        if self._kind in {Kind.CUSTOM_DUMP, Kind.DIRECTORY_DUMP}:
            pg_restore = client_for("pg_restore", archive.reader_version(self._path))
            with (
                progress(what, size_bytes) as advance,
                archive.as_sql(pg_restore, self._path, advance) as script,
            ):
                plan = DumpPlan()
                yield plan, plan.statements(items(script))
        else:
            with progress(what, size_bytes) as advance, decompressed(self._path, advance) as script:
                # psql keeps a CR within a string. In a dump, it may have been added later.
                text = Text(script, keep_crlf=self._kind is not Kind.PLAIN_DUMP)
                plan = DumpPlan(had_crlf=text.converts_crlf)
                yield plan, plan.statements(items(text.content))

    def _databases(self) -> list[Database]:
        """Return the databases to create, with only their locales.

        Statements set the other properties.
        """
        return [
            Database(
                name=name,
                locale=locale,
                owner="",
                connection_limit=-1,
                comment=None,
                grants=(),
                settings=(),
            )
            for name, locale in self._plan.databases.items()
        ]

    def _findings(self) -> Iterator[Finding]:
        plan = self._plan
        if not plan.sections.has_any:
            yield note(UNVERIFIED)
        yield from plan.roles.findings()
        for kind, names in plan.left_behind.items():
            if not (kind == NO_MAINTAIN and self._capabilities.major.has_maintain):
                yield left_behind(kind, list(names))
        for database in self._databases():
            yield from check_database(database, self._capabilities)
        if set(plan.databases) == {DATABASE}:
            locale = self.cluster_locale() or Locale().collate
            yield note(
                f"everything goes into the database {DATABASE}, which has the locale {locale}; "
                "`pg_dump --create` keeps a database's name and locale"
            )
        elif plan.databases:
            yield note("databases", list(plan.databases))
        if plan.had_crlf:
            yield note("the dump has CRLF line ends; function bodies and comments get LF")
        if settings := [each.setting for each in plan.properties if each.setting]:
            yield note("settings that are kept only if the master user may set them", settings)
        if lacking := sorted(plan.extensions - self._capabilities.extensions):
            yield refused(
                "extensions that the instances lack, or that need a superuser; remove them from "
                "the dump, or run a PostgreSQL that has them (`boreal up --postgres`, or another "
                "image)",
                lacking,
            )


def _apply(target: Session, change: Property, job: Job) -> None:
    # A setting's value may be a secret.
    what = f"the setting {change.setting}" if change.setting else f"`{shown(change.text)}`"
    try:
        with explained(f"cannot restore {what}"):
            target.execute(change.set_encoding)
            target.execute(change.text)
    except EngineError as error:
        if not change.setting:
            raise
        job.reporter.notice(f"left behind: {error.message}")
