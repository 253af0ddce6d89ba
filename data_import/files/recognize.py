"""Tells what a file or a directory is from its content."""

from __future__ import annotations

import re
import tarfile
from enum import Enum
from pathlib import Path, PurePosixPath

from boreal.engines import MYSQL, POSTGRES
from boreal.errors import BadUsage, CorruptData
from data_import.files.compression import decompressed
from data_import.files.dialect import dialect_of

_HEAD_BYTES = 256 * 1024
_ARCHIVE = b"PGDMP"
_CUSTOM_FORMAT = 1
"""The code of the custom format in a pg_dump archive's header (ArchiveFormat, pg_backup.h)."""
_FORMAT_OFFSET = 10
_POSTGRES = re.compile(rb"^-- PostgreSQL database (cluster )?dump\r*$", re.MULTILINE)
_MYSQL = re.compile(rb"^(-- (MySQL|MariaDB) dump |/\*![0-9]{5} SET )", re.MULTILINE)
_WIDE_TEXT = re.compile(rb"\xff\xfe|\xfe\xff|\0\0\xfe\xff|([^\0]\0){8}|(\0[^\0]){8}")
_OTHERS = (
    (rb"[^\n\r\0]*+\r[^\n\0]++\Z", "text whose line ends were converted to CR. Change them to LF"),
    (rb"PAR1", "a Parquet file, as RDS exports a snapshot to S3. Restore the snapshot and dump it"),
    (rb"SQLite format 3\0", "an SQLite database"),
    (rb"XBSTCK01", "an XtraBackup stream"),
    (rb"\xfebin", "a MySQL binlog"),
    (rb"7z\xbc\xaf|Rar!", "a 7z or RAR archive. Unpack it first"),
    (rb"Salted__|-----BEGIN PGP|age-encryption", "an encrypted file. Decrypt it first"),
    (rb"(?i)\s*<(\?xml|!doctype|html)", "HTML or XML, perhaps the error page of a download"),
    (rb'\{ "PostgreSQL-Backup-Manifest', "a base backup's manifest. Name its directory"),
)
_BASE_TAR = re.compile(r"base\.(tar(\.\w+)?|tgz)")
_ACCEPTED = (
    "--from takes an SQL script, or the output of pg_dump, pg_dumpall, pg_basebackup or mysqldump"
)


class Kind(Enum):
    """The kinds of file that can be imported. The values describe them in messages."""

    PLAIN_DUMP = "a pg_dump in plain format"
    CUSTOM_DUMP = "a pg_dump in custom format"
    DIRECTORY_DUMP = "a pg_dump in directory or tar format"
    BASE_BACKUP = "a base backup"
    TAR_BASE_BACKUP = "a base backup in tar format"
    PACKED_DIRECTORY = "a tar file of a dump or a base backup"
    """A tar file of a directory.

    That includes pg_dump's tar format, which unpacks to its directory one.
    """
    MYSQL_DUMP = "a mysqldump"
    POSTGRES_SCRIPT = "an SQL script for PostgreSQL"
    MYSQL_SCRIPT = "an SQL script for MySQL"
    PORTABLE_SCRIPT = "an SQL script for PostgreSQL, unless you say --engine mysql"

    @property
    def engine(self) -> str:
        """The database engine that loads this kind of file."""
        return MYSQL if self in {Kind.MYSQL_DUMP, Kind.MYSQL_SCRIPT} else POSTGRES


_SCRIPTS = {POSTGRES: Kind.POSTGRES_SCRIPT, MYSQL: Kind.MYSQL_SCRIPT, "": Kind.PORTABLE_SCRIPT}


def recognize(path: Path, known_as: Path | None = None, *, engine: str = "") -> Kind:
    """Identify a file or directory by its content. Raises BadUsage if it cannot be imported.

    `known_as` is the tar file that a directory was unpacked from. `engine` is that of a script
    without a header, if the user has named it.
    """
    try:
        if path.is_dir():
            return _directory_kind(path, known_as or path)
        if not path.is_file():
            path.stat()
            raise _unknown(path, "a pipe or a device, and an import reads its file twice")
    except OSError as error:
        raise BadUsage(f"cannot read {error.filename or path}: {error.strerror}") from None
    with decompressed(path) as content:
        head = content.read(_HEAD_BYTES)
    return _tar_kind(path) if head[257:262] == b"ustar" else _file_kind(path, head, engine)


def base_tar(directory: Path) -> Path | None:
    """The main tar file of a base backup in tar format."""
    return next((p for p in sorted(directory.iterdir()) if _BASE_TAR.fullmatch(p.name)), None)


def _file_kind(path: Path, head: bytes, engine: str) -> Kind:
    if head.startswith(_ARCHIVE):
        if head[_FORMAT_OFFSET : _FORMAT_OFFSET + 1] in {b"", bytes([_CUSTOM_FORMAT])}:
            return Kind.CUSTOM_DUMP
        raise _unknown(path, "only the table of contents of a pg_dump. Name its directory")
    text = head.removeprefix(b"\xef\xbb\xbf")
    if _WIDE_TEXT.match(head) or text.startswith(_ARCHIVE):
        raise BadUsage(
            f"{path} was re-encoded as text (UTF-16, or a byte order mark), as `>` in Windows "
            "PowerShell does, which also changes binary data and characters outside ASCII. Dump "
            "again with `pg_dump --file` or `mysqldump --result-file`, or save a script as UTF-8"
        )
    for magic, what in _OTHERS:
        if re.match(magic, text):
            raise _unknown(path, what)
    # Whichever comes first: a table's rows may quote the other kind's header.
    marks = ((_POSTGRES.search(text), Kind.PLAIN_DUMP), (_MYSQL.search(text), Kind.MYSQL_DUMP))
    if found := {mark.start(): kind for mark, kind in marks if mark}:
        kind, is_embedded = found[min(found)], dialect_of(text[: min(found)]) is not None
        return Kind.POSTGRES_SCRIPT if kind is Kind.PLAIN_DUMP and is_embedded else kind
    dialect = engine if engine and text.strip() else dialect_of(text)
    if dialect is None:
        raise _unknown(path, _description(text))
    if dialect not in _SCRIPTS:
        raise _unknown(path, f"a script for {dialect}. If it is not, name its engine with --engine")
    return _SCRIPTS[dialect]


def _description(head: bytes) -> str:
    if not head.strip():
        return "empty"
    if b"\0" in head:
        return f"binary data that begins with {head[:8].hex(' ')}"
    # Not quoted: it may be a file of passwords that was named by mistake.
    return "text without the header of a dump, and does not begin with an SQL statement"


def _tar_kind(path: Path) -> Kind:
    first = ""
    try:
        with decompressed(path) as content, tarfile.open(fileobj=content, mode="r|") as tar:
            for member in tar:
                name = PurePosixPath(member.name).name
                if name in {"toc.dat", "backup_label", "PG_VERSION"} or _BASE_TAR.fullmatch(name):
                    return Kind.PACKED_DIRECTORY
                first = first or name
    except tarfile.TarError as error:
        raise CorruptData(f"{path} is truncated or damaged (tar: {error})") from None
    if re.fullmatch(r"[0-9A-F]{24}(\.done)?|[0-9A-F]{8}\.history", first):
        raise _unknown(path, "a tar file of WAL. Name the directory that also has base.tar")
    raise _unknown(path, f"a tar file of other files, such as {first!r}. Unpack it first")


def _directory_kind(path: Path, known_as: Path) -> Kind:
    names = sorted(each.name for each in path.iterdir())
    if "toc.dat" in names:
        return Kind.DIRECTORY_DUMP
    if "backup_label" in names:
        return Kind.BASE_BACKUP
    if base_tar(path):
        return Kind.TAR_BASE_BACKUP
    if "PG_VERSION" in names:
        raise _unknown(known_as, "a data directory without backup_label. Import its server")
    listed = ", ".join(map(repr, names[:3])) + (", ..." if names[3:] else "")
    raise _unknown(known_as, f"a directory with {listed}" if names else "an empty directory")


def _unknown(path: Path, what: str) -> BadUsage:
    return BadUsage(f"{path} is {what}.\n{_ACCEPTED}")
