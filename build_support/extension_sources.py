"""Downloads the sources of the third-party extensions that every PostgreSQL of Boreal gets.

They are the projects' own release archives, from a Debian mirror, the project's tag on GitHub or
Debian's snapshots. extensions.cmake compiles them.
"""

from __future__ import annotations

import gzip
import io
import tarfile
import tempfile
from dataclasses import dataclass
from pathlib import Path

import pinned_downloads


@dataclass(frozen=True, slots=True)
class Source:
    """One release of an extension, and the major versions of PostgreSQL for which it is built."""

    name: str
    version: str
    majors: tuple[int, ...]
    package: str
    """The name of Debian's source package."""
    on_github: str
    """The path of the same archive on GitHub."""
    sha1: str
    """The checksum of Debian's file."""
    sha256: str
    """The checksum of the uncompressed tar file, because GitHub's compression can change."""


# Debian has no pgAudit and no pg_hint_plan for 16, so it gets those of 17.
SOURCES = (
    Source("hypopg", "1.4.2", (16, 17, 18), "hypopg",
           "HypoPG/hypopg/archive/1.4.2.tar.gz",
           "cbaf602bd394924c36cd180a202ba9df098a0076",
           "a4f6051f1bd97f5eee65fb2101bb194f74fe3a44212e497b083b021aa5511ece"),
    Source("pg_cron", "1.6.7", (16, 17, 18), "pg-cron",
           "citusdata/pg_cron/archive/v1.6.7.tar.gz",
           "089fee0404698443f605188e3c127084f1ed12cb",
           "46147d3a92a5af4a119b293f664eadc9aa9777ecc13c500e0ff4c6b1afe95c3b"),
    Source("pg_hint_plan", "1.7.0", (16, 17), "pg-hint-plan-17",
           "ossc-db/pg_hint_plan/archive/REL17_1_7_0.tar.gz",
           "39ed96914379366b926b1593a0c29cbf15bfdeac",
           "113668598aabdc5cbc9008d60aba2f120156340003f682ff2d34906fccc42a55"),
    Source("pg_hint_plan", "1.8.0", (18,), "pg-hint-plan-18",
           "ossc-db/pg_hint_plan/archive/REL18_1_8_0.tar.gz",
           "6a224c6074b1383f6bb36d845555a13072bddaaf",
           "af3e76b02a46f9a078b4e41c2ce3196f0fc1ad924b46e1b788b5b174f66bab58"),
    Source("pg_partman", "5.5.0", (16, 17, 18), "pg-partman",
           "pgpartman/pg_partman/tarball/v5.5.0",
           "ac5a26c46a94b2cb3fcd3491e293c46ec9ec5696",
           "8e3704a9e8342afc49c9f1f1fd008339a551d62d1461b618cdbf5f73971e07fb"),
    Source("pg_repack", "1.5.3", (16, 17, 18), "pg-repack",
           "reorg/pg_repack/archive/ver_1.5.3.tar.gz",
           "c42023f367e5e2a75b5fcea5e8b52002a9caeea1",
           "321372a48eb7230cfd6b95d7eaa0844c6ec67f3dbc482d0539b9aa0baf1abc2a"),
    Source("pgaudit", "17.1", (16, 17), "pgaudit-17",
           "pgaudit/pgaudit/archive/17.1.tar.gz",
           "1cadae3b70c36b6b1b2681dc3fea48ef03ec82a3",
           "6f3d9b5d5fc1daf6460249a7bc64675207fe571c047dd2979e1b9bcc406e02ea"),
    Source("pgaudit", "18.0", (18,), "pgaudit-18",
           "pgaudit/pgaudit/archive/18.0.tar.gz",
           "c659f58500219b2485fa180c5bfd2a70a07564c7",
           "2c218d1194fa0facbd70d61c5bff07852fc500e75a3468ce8be8c899648812dd"),
    Source("wal2json", "2.6", (16, 17, 18), "wal2json",
           "eulerto/wal2json/archive/wal2json_2_6.tar.gz",
           "e72f56bac7e966df57d5ef718d22f2b75c48028c",
           "51190d5e6a316183a3171f5480f385b0a7844643ad1c927103de0094e1921e37"),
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
            pinned_downloads.publish(unpacked, home)
    return home


def _download(source: Source) -> bytes:
    urls = (
        pinned_downloads.in_debian(source.package, source.version, "gz"),
        pinned_downloads.on_github(source.on_github),
        pinned_downloads.in_snapshots(source.sha1),
    )
    return pinned_downloads.download(urls, source.sha256, gzip.open)
