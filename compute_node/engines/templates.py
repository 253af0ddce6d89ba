"""Initialized data directories, cached for each build, so that a new volume need not wait for one.

A template has no identity, key or password: the engine adds those to each copy. It is one archive
in the user's cache, named after everything that its content depends on. The archive is replaced
atomically and has a checksum, so processes share it without a lock, and a damaged one is made
again. Where the cache cannot be written, every volume initializes its own directory.
"""

from __future__ import annotations

import hashlib
import io
import tarfile
from compression import zstd
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final

from boreal.engines.downloads import cached_download
from boreal.observability import logs
from boreal.system import cached_files
from boreal.system.accounts import Account

_KEPT: Final = 12
"""The most templates that the cache keeps, of a few megabytes each. The oldest are deleted."""
_SIZE: Final = "BOREAL.size"
"""The name of the PAX header with a file's full size. The archive leaves out its trailing zeros."""
_BLOCK: Final = bytes(64 * 1024)

_log = logs.Log()


class Template:
    """An initialized data directory in the cache, identified by its inputs. Its methods block."""

    def __init__(self, engine: str, *inputs: object) -> None:
        """Choose the cache file for an initialized data directory, from a hash of `inputs`.

        The `repr` of `inputs` must change with everything that changes the directory's content.
        """
        digest = hashlib.sha256(repr(inputs).encode()).hexdigest()
        self.archive = cached_download("templates") / f"{engine}-{digest[:32]}.tar.zst"

    def copy_to(self, directory: Path, account: Account) -> bool:
        """Extract the cached data directory into the empty `directory`, owned by `account`.

        Returns False if the cache has no intact copy.
        """
        try:
            content = zstd.decompress(self.archive.read_bytes())
            with tarfile.open(fileobj=io.BytesIO(content), mode="r:") as archive:
                members = archive.getmembers()
        except (OSError, zstd.ZstdError, tarfile.TarError) as error:
            if not isinstance(error, FileNotFoundError):
                _log.warning("a template is made again", file=str(self.archive), why=str(error))
            return False
        if not members or any(map(_leads_outside, members)):
            return False
        for member in members:
            path = directory / member.name
            if member.isdir():
                path.mkdir(mode=member.mode)
            else:
                with path.open("xb") as file:
                    file.write(memoryview(content)[member.offset_data :][: member.size])
                    file.truncate(int(member.pax_headers.get(_SIZE, member.size)))
                path.chmod(member.mode)
            account.own(path)
        return True

    def save(self, directory: Path) -> None:
        """Cache the directory of a server that has shut down cleanly, if that is possible."""
        content = io.BytesIO()
        with tarfile.open(fileobj=content, mode="w:") as archive:
            for path in sorted(directory.rglob("*")):
                _add(archive, path, str(path.relative_to(directory)))
        options: dict[int, int] = {zstd.CompressionParameter.checksum_flag: 1}
        try:
            cached_files.ensure_file(
                self.archive, zstd.compress(content.getbuffer(), options=options)
            )
        except OSError as error:
            _log.info("the template is not cached", file=str(self.archive), why=str(error))
            return
        with suppress(FileNotFoundError):  # another process is deleting the same ones
            by_age = sorted(self.archive.parent.iterdir(), key=lambda each: each.stat().st_mtime)
            for outdated in by_age[:-_KEPT]:
                outdated.unlink()


def _add(archive: tarfile.TarFile, path: Path, name: str) -> None:
    member = tarfile.TarInfo(name)
    member.mode = path.stat().st_mode & 0o777
    if path.is_dir():
        member.type = tarfile.DIRTYPE
        archive.addfile(member)
        return
    content = path.read_bytes()
    member.size = len(content)
    while content.endswith(_BLOCK, 0, member.size):
        member.size -= len(_BLOCK)
        member.pax_headers = {_SIZE: str(len(content))}
    archive.addfile(member, io.BytesIO(content))


def _leads_outside(member: tarfile.TarInfo) -> bool:
    name = PurePosixPath(member.name)
    return name.is_absolute() or ".." in name.parts
