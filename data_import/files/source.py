"""Imports a file or a directory: recognizes its kind, and hands it to the matching reader."""

from __future__ import annotations

import weakref
from collections.abc import Collection, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Protocol

from boreal.client.control import Place
from boreal.engines import MYSQL
from boreal.engines.majors import ORIGINAL, Major
from data_import.files import unpack
from data_import.files.base_backup import BaseBackup, unpack_tars
from data_import.files.mysql_dump import MysqlDump
from data_import.files.postgres_dump import PostgresDump
from data_import.files.recognize import Kind, base_tar, recognize
from data_import.files.scratch import Scratch, scratch
from data_import.source import Finding, Job, note

_UNPACKED: Collection[Kind] = (Kind.BASE_BACKUP, Kind.TAR_BASE_BACKUP, Kind.PACKED_DIRECTORY)


class _Reader(Protocol):
    def check(self) -> Sequence[Finding]: ...
    def copy(self, job: Job) -> None: ...


class FileSource:
    """A dump or base backup on disk, as the `Source` of an import.

    What `check` unpacks or starts lasts until `copy` or this process has ended.
    """

    def __init__(self, path: Path, place: Place, engine: str = "", major: Major = ORIGINAL) -> None:
        self._path, self._place, self._major = path.absolute(), place, major
        self._kind = recognize(self._path, engine=engine)
        self._temporary = ExitStack()
        self._reader: _Reader | None = None
        weakref.finalize(self, self._temporary.close)

    @property
    def engine(self) -> str:
        """The engine that wrote the file."""
        return self._kind.engine

    @property
    def address(self) -> str:
        """The absolute path of the file or directory."""
        return str(self._path)

    def check(self) -> Sequence[Finding]:
        """Read the whole file, and return the findings.

        Raises BorealError if it is truncated or damaged.
        """
        findings = self._opened().check()
        return [note(f"{self._path.name} is {self._kind.value}"), *findings]

    def cluster_locale(self) -> str:
        """The locale that the file names for PostgreSQL's database `postgres`; else empty."""
        reader = self._opened()
        return reader.cluster_locale() if isinstance(reader, PostgresDump | BaseBackup) else ""

    def copy(self, job: Job) -> None:
        """Load the dump or base backup into the new cluster, and then remove any
        temporary files.
        """
        with self._temporary:
            self._opened().copy(job)

    def _opened(self) -> _Reader:
        self._reader = self._reader or self._open()
        return self._reader

    def _open(self) -> _Reader:
        path = self._path
        if self.engine == MYSQL:
            return MysqlDump(path, is_script=self._kind is Kind.MYSQL_SCRIPT)
        if self._kind in _UNPACKED:
            home = self._temporary.enter_context(scratch())
            path = self._unpack(home)
            if self._kind is not Kind.DIRECTORY_DUMP:
                return BaseBackup(path, home, self._place, self._major, self._temporary)
        return PostgresDump(path, self._place, self._major, self._kind)

    def _unpack(self, home: Scratch) -> Path:
        """Unpack or copy the source into `home` as needed, and return the path to read.

        For a tar file it also determines the kind of its content.
        """
        path, copy = self._path, home.path / "copy"
        if self._kind is Kind.BASE_BACKUP:
            unpack.copy_directory(path, copy)
            return copy
        if self._kind is Kind.PACKED_DIRECTORY:
            unpack_tars(path, copy)
            path = copy
            while len(inside := list(path.iterdir())) == 1 and inside[0].is_dir():
                path = inside[0]
            self._kind = recognize(path, known_as=self._path)
        if self._kind is Kind.TAR_BASE_BACKUP and (base := base_tar(path)):
            path = home.path / "data"
            unpack_tars(base, path)
        return path
