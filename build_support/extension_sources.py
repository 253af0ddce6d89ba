"""Downloads the sources of the third-party extensions that every PostgreSQL of Boreal gets.

They are the projects' own release archives, from Debian's mirrors, pinned by their checksums.
extensions.cmake compiles them.
"""

from __future__ import annotations

import hashlib
import io
import os
import tarfile
import tempfile
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path
from urllib.request import urlopen

_MIRROR_VARIABLE = "BOREAL_DEBIAN_MIRROR"
_MIRROR = "https://deb.debian.org/debian"
_SNAPSHOTS = "https://snapshot.debian.org/file"
"""Debian's archive of the files that have left its mirrors. It names a file by its SHA-1."""
_TIMEOUT_S = 30


@dataclass(frozen=True, slots=True)
class Source:
    """One release of an extension, and the major versions of PostgreSQL for which it is built."""

    name: str
    version: str
    majors: tuple[int, ...]
    package: str
    """The name of Debian's source package."""
    sha1: str
    sha256: str


# Debian 13's releases, which stay on its mirrors, and later ones where those do not compile for 18.
# Debian has no pgAudit and no pg_hint_plan for 16, so it gets those of 17.
SOURCES = (
    Source("hypopg", "1.4.1", (16, 17), "hypopg", "9892eea2f989a0a88ebb5104f72e5306415fcbfd",
           "9afe6357fd389d8d33fad81703038ce520b09275ec00153c6c89282bcdedd6bc"),
    Source("hypopg", "1.4.2", (18,), "hypopg", "cbaf602bd394924c36cd180a202ba9df098a0076",
           "30596ca3d71b33af53326cdf27ed9fc794dc6db33864c531fde1e48c1bf7de7d"),
    Source("pg_cron", "1.6.5", (16, 17), "pg-cron", "d1223664cfc466a85aead3334d80d1a33db134c7",
           "0118080f995fec67e25e58d44c66953e7b2bf5a47bb0602fd2ad147ea646d808"),
    Source("pg_cron", "1.6.7", (18,), "pg-cron", "089fee0404698443f605188e3c127084f1ed12cb",
           "d950bc29155f31017567e23a31d268ff672e98276c0e9d062512fb7870351f03"),
    Source("pg_hint_plan", "1.7.0", (16, 17), "pg-hint-plan-17",
           "39ed96914379366b926b1593a0c29cbf15bfdeac",
           "06dd306328c67a4248f48403c50444f30959fb61ebe963248dbc2afb396fe600"),
    Source("pg_hint_plan", "1.8.0", (18,), "pg-hint-plan-18",
           "6a224c6074b1383f6bb36d845555a13072bddaaf",
           "c3d8aa1e468b6b8371fb09d971152b9ac1610118fbd0c76c7e308e88a1cc0ef7"),
    Source("pg_partman", "5.2.4", (16, 17, 18), "pg-partman",
           "3689299e3bc9a608deca2e0291b0f5c95ba42efa",
           "462464d83389ef20256b982960646a1572341c0beb09eeff32b4a69f04e31b76"),
    Source("pg_repack", "1.5.2", (16, 17, 18), "pg-repack",
           "6fed09c6156d75e14616e9be555bfc97469167b5",
           "4516cad42251ed3ad53ff619733004db47d5755acac83f75924cd94d1c4fb681"),
    Source("pgaudit", "17.1", (16, 17), "pgaudit-17", "1cadae3b70c36b6b1b2681dc3fea48ef03ec82a3",
           "9c5f37504d393486cc75d2ced83f75f5899be64fa85f689d6babb833b4361e6c"),
    Source("pgaudit", "18.0", (18,), "pgaudit-18", "c659f58500219b2485fa180c5bfd2a70a07564c7",
           "988e8afeda320ebe0a3e632ef6b6bce5d3a08346c2e100a173a585c9521d1fa5"),
    Source("wal2json", "2.6", (16, 17, 18), "wal2json", "e72f56bac7e966df57d5ef718d22f2b75c48028c",
           "18b4bdec28c74a8fc98a11c72de38378a760327ef8e5e42e975b0029eb96ba0d"),
)  # fmt: skip


def obtain(source: Source, directory: Path) -> Path:
    """Return a source's directory in `directory`, downloading it atomically if it is missing.

    Raises OSError if no address has it.
    """
    home = directory / f"{source.name}-{source.version}"
    if not home.exists():
        with tempfile.TemporaryDirectory(dir=directory) as name:
            with tarfile.open(fileobj=io.BytesIO(_download(source))) as archive:
                archive.extractall(Path(name, "source"), filter="data")
            (unpacked,) = Path(name, "source").iterdir()
            if not home.exists():  # another build may have been faster
                unpacked.rename(home)
    return home


def _download(source: Source) -> bytes:
    mirror, package = os.environ.get(_MIRROR_VARIABLE) or _MIRROR, source.package
    in_pool = f"pool/main/{package[0]}/{package}/{package}_{source.version}.orig.tar.gz"
    reasons = []
    for url in (f"{mirror.rstrip('/')}/{in_pool}", f"{_SNAPSHOTS}/{source.sha1}"):
        try:
            with urlopen(url, timeout=_TIMEOUT_S) as response:  # noqa: S310 - the checksum decides
                content: bytes = response.read()
        except (OSError, HTTPException, ValueError) as error:
            reasons.append(f"{url}: {error}")
            continue
        if hashlib.sha256(content).hexdigest() == source.sha256:
            return content
        reasons.append(f"{url}: its checksum differs")
    raise OSError(f"{'; '.join(reasons)}. {_MIRROR_VARIABLE} can name another Debian mirror")
