"""Unpacks the archive of an encrypted data directory.

Ciphertext does not compress, so the archive has each encrypted block as plaintext, under its
original header and tag. Its `seals.json` says how to get the original files back:

    keys     the AES key of each salt, both in hex
    blocks   of each file: the offset of each block, and the length of its data
    sha256   of each file, as the release wrote it
    left_at  a time before the cluster's backtrack

None of Boreal's own code takes part: a change to it cannot change what is unpacked.
"""

from __future__ import annotations

import hashlib
import json
import os
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import zstandard
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

_WINDOW_BYTES = 2**30
_SALT_BYTES, _NUMBER_BYTES, _NONCE_BYTES = 16, 8, 12
"""A block begins with its salt and its number, of which its nonce is made."""


def unpack_encrypted(archive: Path, directory: Path) -> dict[str, Any]:
    """Put the release's files into an existing directory; return what `seals.json` says."""
    decompressor = zstandard.ZstdDecompressor(max_window_size=_WINDOW_BYTES)
    with (
        zstandard.open(archive, dctx=decompressor) as stream,
        tarfile.open(fileobj=stream, mode="r|") as members,
    ):
        members.extraction_filter = lambda member, _path: member  # the repository's own file
        members.extractall(directory)
    seals = json.loads((directory / "seals.json").read_text())
    (directory / "seals.json").unlink()
    ciphers = {
        bytes.fromhex(salt): AESGCM(bytes.fromhex(key)) for salt, key in seals["keys"].items()
    }
    for name, blocks in seals["blocks"].items():
        _encrypt(directory / name, blocks, ciphers)
    for name, digest in seals["sha256"].items():
        with (directory / name).open("rb") as file:
            assert hashlib.file_digest(file, "sha256").hexdigest() == digest, name
    return seals


def _encrypt(path: Path, blocks: Sequence[Sequence[int]], ciphers: Mapping[bytes, AESGCM]) -> None:
    """In place, so that a sparse file stays sparse. The tags are there already."""
    header_bytes = _SALT_BYTES + _NUMBER_BYTES
    with path.open("r+b") as file:
        for offset, length in blocks:
            block = os.pread(file.fileno(), header_bytes + length, offset)
            nonce = block[_SALT_BYTES:header_bytes].rjust(_NONCE_BYTES, b"\0")
            encrypted = ciphers[block[:_SALT_BYTES]].encrypt(nonce, block[header_bytes:], None)
            os.pwrite(file.fileno(), encrypted[:length], offset + header_bytes)
