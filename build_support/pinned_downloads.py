"""Downloads a release archive, pinned by its checksum, from the first of several addresses.

Debian's mirrors drop a release once no suite has it, so they are never its only address.
"""

import hashlib
import os
import zlib
from collections.abc import Callable, Iterable
from http.client import HTTPException
from pathlib import Path
from typing import BinaryIO
from urllib.request import urlopen

_MIRROR_VARIABLE = "BOREAL_DEBIAN_MIRROR"
_MIRROR = "https://deb.debian.org/debian"
_GITHUB = "https://github.com"
_SNAPSHOTS = "https://snapshot.debian.org/file"
_TIMEOUT_S = 30
_MAX_BYTES = 64 * 2**20


def in_debian(package: str, version: str, compression: str) -> str:
    """The address of a source package's release archive on a Debian mirror."""
    mirror = (os.environ.get(_MIRROR_VARIABLE) or _MIRROR).rstrip("/")
    return f"{mirror}/pool/main/{package[0]}/{package}/{package}_{version}.orig.tar.{compression}"


def in_snapshots(sha1: str) -> str:
    """The address of a file in Debian's archive of all that its mirrors ever had."""
    return f"{_SNAPSHOTS}/{sha1}"


def on_github(path: str) -> str:
    """The address of a project's archive on GitHub."""
    return f"{_GITHUB}/{path}"


def download(
    urls: Iterable[str], sha256: str, decompress: Callable[[BinaryIO], BinaryIO] = lambda raw: raw
) -> bytes:
    """Return the first content that has this checksum after `decompress`.

    Raises OSError, with each address's failure, if none has.
    """
    reasons = []
    for url in urls:
        try:
            with urlopen(url, timeout=_TIMEOUT_S) as response:  # noqa: S310 - the checksum decides
                content = decompress(response).read(_MAX_BYTES)
        except (OSError, EOFError, HTTPException, ValueError, zlib.error) as error:
            reasons.append(f"{url}: {error}")
            continue
        if hashlib.sha256(content).hexdigest() == sha256:
            return content
        reasons.append(f"{url}: its checksum differs")
    raise OSError(f"{'; '.join(reasons)}. {_MIRROR_VARIABLE} can name another Debian mirror")


def publish(complete: Path, home: Path) -> None:
    """Rename a directory to `home`, unless a concurrent build has already put its own there."""
    try:
        complete.rename(home)
    except OSError:
        if not home.exists():
            raise
