"""Imports a base backup: checks and recovers a private copy, then copies it like a running
server.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from psycopg.conninfo import make_conninfo

from boreal.client.control import Place
from boreal.engines import POSTGRES
from boreal.engines.majors import Major, numbered, stored
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.engines.postgres.installation import MAJOR_VERSION
from boreal.engines.quoting import literal
from boreal.errors import BadUsage, CorruptData, ProcessFailed, Unreachable
from boreal.local.builds import installation_for
from boreal.local.cluster import ClusterConfig
from boreal.operations.printable import printable
from boreal.system.accounts import Account
from boreal.system.socket_paths import ShortPaths
from data_import.files import recovery, unpack
from data_import.files.scratch import Scratch
from data_import.postgres.checks import relations
from data_import.postgres.oneshot import OLDEST_VERSION, OneShot
from data_import.postgres.programs import home_of
from data_import.postgres.server import Server, column, run
from data_import.progress import progress
from data_import.source import Finding, Job, left_behind, note

_MANIFEST = "backup_manifest"
_WAL_TAR = re.compile(r"pg_wal\.(tar(\.\w+)?|tgz)")
_TABLESPACE_TAR = re.compile(r"\d+\.tar(\.\w+)?")
_VERIFY_TIMEOUT_S = 24 * 3600
_DATABASES = "select datname from pg_database where datallowconn and datconnlimit <> -2"
_PREPARED = "select gid from pg_prepared_xacts where database = current_database()"


class BaseBackup:
    """A base backup as an import source, served by a temporary PostgreSQL.

    The server runs on `data`, a private copy inside `home`, until `stack` is closed.
    """

    def __init__(
        self, data: Path, home: Scratch, place: Place, into: Major, stack: ExitStack
    ) -> None:
        major = _major_version(data)
        account = Account.unprivileged()
        _hand_over(home.path, account)
        binaries = _binaries(major, into, account, home, place)
        self._is_verified = _verify(binaries, data)
        short = stack.enter_context(ShortPaths())
        conninfo = make_conninfo(
            host=str(short.of_directory(home.path, for_any_process=True)),  # also for pg_dump
            port=recovery.PORT,
            user=stack.enter_context(recovery.recovered(binaries, major, home, data)),
            options=recovery.SESSION_OPTIONS,
        )
        self._log, self._server = home.path / recovery.LOG, Server.parse(conninfo)
        self._source = OneShot(conninfo, place, into)

    def check(self) -> Sequence[Finding]:
        """Return the findings about the backup itself, and what the import would leave behind."""
        try:
            own = list(self._check_databases())
        except Unreachable:  # such as for its locale
            raise recovery.explain(self._log) from None
        if not self._is_verified:
            own.append(note(f"there is no {_MANIFEST}, so damage to a file may go unnoticed"))
        return [*own, *self._source.check()]

    def cluster_locale(self) -> str:
        """The locale of the backup's database `postgres`; empty for a new cluster's default."""
        return self._source.cluster_locale()

    def copy(self, job: Job) -> None:
        """Copy all roles and databases from the recovered base backup into the new cluster."""
        self._source.copy(job)

    def _check_databases(self) -> Iterator[Finding]:
        with self._server.at("template1").session() as session:
            names = column(session, _DATABASES)
            if in_template := column(session, relations("relkind in ('r', 'p', 'v', 'm')")):
                yield left_behind("the contents of template1", in_template)
        unlogged, prepared = [], []
        for name in names:
            with self._server.at(name).session() as session:
                for transaction in column(session, _PREPARED):  # its locks would block the copy
                    run(session, f"rollback prepared {literal(transaction)}")
                    prepared.append(transaction)
                found = column(session, relations("relpersistence = 'u' and relkind in ('r', 'S')"))
                unlogged += [f"{name}: {each}" for each in found]
        if unlogged:
            yield left_behind("the contents of unlogged tables and sequences", unlogged)
        if prepared:
            yield left_behind("transactions that were prepared and not committed", prepared)


def _hand_over(home: Path, account: Account) -> None:
    """Make `account`, which runs the temporary server, the owner of the base backup's files in
    `home`.

    `home` is changed last, so that until then the account cannot replace anything in it.
    """
    for path in (*home.rglob("*"), home):
        path.chmod(0o700 if path.is_dir() else 0o600)
        account.own(path)
    entered = subprocess.run(["test", "-x", home], check=False, **account.popen_arguments())
    if entered.returncode != 0:
        raise BadUsage(
            f"the account {account.name}, which recovers the backup, cannot enter {home.parent}. "
            "Set TMPDIR to a directory that it can"
        )


def _binaries(
    major: int, into: Major, account: Account, home: Scratch, place: Place
) -> PostgresBinaries:
    """Find the PostgreSQL binaries that recover a backup of this major version.

    For 16 and for the new cluster's version they are the instances' own, which have their
    extensions.
    """
    if major not in {MAJOR_VERSION, into.number}:
        return PostgresBinaries(home=home_of(major), account=account)
    local = place.fleet if isinstance(place, ClusterConfig) else None
    build = numbered(major).bundled
    if isinstance(place, ClusterConfig):
        build = installation_for(place, POSTGRES, stored(numbered(major)))
    return find_binaries(local.engine_dir if local else home.path / "engine", build)


def unpack_tars(base: Path, data: Path) -> None:
    """Unpack base.tar, and add the WAL and the manifest that lie next to it."""
    beside = sorted(base.parent.iterdir()) if base.name.startswith("base.") else []
    if tablespaces := [each.name for each in beside if _TABLESPACE_TAR.fullmatch(each.name)]:
        raise unpack.tablespaces_refused(tablespaces)
    unpack.extract(base, data)
    for path in beside:
        if _WAL_TAR.fullmatch(path.name):
            unpack.extract(path, data / "pg_wal")
        elif path.name == _MANIFEST:
            shutil.copyfile(path, data / _MANIFEST)


def _major_version(data: Path) -> int:
    """Check that the backup is a full one with its WAL; return its PostgreSQL's major version."""
    label = _read(data / "backup_label")
    if re.search(r"^INCREMENTAL FROM", label, re.MULTILINE):
        raise BadUsage(
            "the base backup is incremental. Merge it with its earlier backups by "
            "pg_combinebackup, and import the result"
        )
    if (data / "tablespace_map").exists() and (lines := _read(data / "tablespace_map").split("\n"))[
        0
    ]:
        raise unpack.tablespaces_refused([repr(each.partition(" ")[2]) for each in lines if each])
    if names := [repr(each.name) for each in data.glob("pg_tblspc/*")]:
        raise unpack.tablespaces_refused(names)
    first = re.match(r"START WAL LOCATION: \S+ \(file ([0-9A-F]{24})\)", label)
    version = re.fullmatch(r"(\d{1,2})(\.\d)?\s*", _read(data / "PG_VERSION"))
    if first is None or version is None:
        raise CorruptData("the base backup's backup_label or PG_VERSION is damaged")
    if int(version[1]) < OLDEST_VERSION:
        raise BadUsage(
            f"the base backup is of PostgreSQL {version[1]}, and the oldest that can be imported "
            f"is {OLDEST_VERSION}. Import a pg_dump"
        )
    if not (data / "pg_wal" / first[1]).exists():
        raise BadUsage(
            f"the base backup lacks its WAL, from {first[1]} on. Keep pg_wal.tar next to base.tar, "
            "or take the backup with `pg_basebackup --wal-method=stream`"
        )
    return int(version[1])


def _verify(binaries: PostgresBinaries, data: Path) -> bool:
    """Verify a base backup's files and WAL against its manifest; return False if it has no
    manifest.

    Raises CorruptData.
    """
    if not (data / _MANIFEST).exists():
        return False
    try:
        with progress("verifying the backup", None):
            arguments = ("--quiet", "--exit-on-error", str(data))
            binaries.run("pg_verifybackup", *arguments, timeout_s=_VERIFY_TIMEOUT_S)
    except ProcessFailed as error:
        cause = printable(error.message.partition(": ")[2].replace(f"{data}/", ""))
        raise CorruptData(f"the base backup does not match its {_MANIFEST}: {cause}") from None
    return True


def _read(path: Path) -> str:
    try:
        with path.open(errors="replace") as file:
            return file.read(64 * 1024)
    except OSError:
        raise CorruptData(f"the base backup is incomplete: it has no {path.name}") from None
