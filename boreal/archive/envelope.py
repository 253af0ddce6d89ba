"""The bytes of one object: a header, the compressed and maybe encrypted payload, and a checksum.

The checksum, and the tag of an encrypted object, cover the object's name, so an object under
another name is damaged. Each process draws its own data key, and every encrypted object carries it,
wrapped by the master key: two writers never have to agree on one.
"""

from __future__ import annotations

import os
import struct
import zlib
from compression import zstd
from functools import cached_property, lru_cache
from typing import Final

from boreal.errors import BadUsage, DamagedObject, Internal, NewerFormat, WrongMasterKey
from boreal.security.encryption import KEY_BYTES, Keys, VolumeCipher

FORMAT: Final = 1
MAX_PAYLOAD_BYTES: Final = 80 * 1024 * 1024
"""The size limit of an object's payload. It exceeds the largest file content of a bundle."""
_MAGIC: Final = b"BOREALAR"
_HEADER: Final = struct.Struct(">8sHHI")
"""An object's header: magic, format number, flags and the size of the payload."""
_KEY: Final = struct.Struct(">4s60s")
"""The key field of an encrypted object: the master key's fingerprint, and the wrapped data key."""
_CHECKSUM: Final = struct.Struct(">I")
_ENCRYPTED: Final = 1
_KEY_AAD: Final = b"boreal data key of an archive"
_ZSTD_LEVEL: Final = 1


class Envelope:
    """Encodes and decodes objects. Thread-safe; call it in a thread, as it works on megabytes."""

    def __init__(self, keys: Keys) -> None:
        self.keys = keys
        self.key_history: dict[str, bytes] = {}
        """The archive's former master keys, each wrapped by its successor. The dictionary is loaded
        when first needed, and is replaced, never changed in place.
        """
        self._cipher_of = lru_cache(maxsize=256)(self._unwrap)

    @property
    def master_key(self) -> str:
        """The fingerprint of the master key. Raises BadUsage if there is none, or it cannot be
        read.
        """
        if not self.keys:
            raise BadUsage(
                "the backup of an encrypted cluster needs a master key: start the replicator "
                "with --master-key or --master-key-command"
            )
        return self.keys.name

    def encode(self, name: str, payload: bytes, *, encrypt: bool) -> bytes:
        """Compress, optionally encrypt, and checksum a payload; return the bytes to store under
        `name`.
        """
        if len(payload) > MAX_PAYLOAD_BYTES:
            raise Internal(f"{name} would have {len(payload):,} bytes, and could not be read")
        head = _HEADER.pack(_MAGIC, FORMAT, _ENCRYPTED if encrypt else 0, len(payload))
        body = zstd.compress(payload, _ZSTD_LEVEL)
        if encrypt:
            key, cipher = self._own_key
            head += key
            body = cipher.encrypt(body, name.encode() + head)
        checksum = zlib.crc32(body, zlib.crc32(name.encode() + head))
        return b"".join((head, body, _CHECKSUM.pack(checksum)))

    def decode(self, name: str, stored: bytes, *, encrypted: bool = False) -> bytes:
        """Verify, decrypt and decompress a stored object, and return its payload.

        Raises DamagedObject, NewerFormat or WrongMasterKey. With `encrypted`, an object in clear
        text counts as damaged: anybody could have written it.
        """
        flags, size_bytes = _checked_header(name, stored)
        if not flags:
            if encrypted:
                raise damaged(name, "it is not encrypted, and its backup is")
            return _decompress(name, memoryview(stored)[_HEADER.size : -_CHECKSUM.size], size_bytes)
        body_at = _HEADER.size + _KEY.size
        if flags != _ENCRYPTED or len(stored) < body_at + _CHECKSUM.size:
            raise damaged(name, "its header is invalid")
        fingerprint, wrapped = _KEY.unpack_from(stored, _HEADER.size)
        keys = self.require_key(name, fingerprint.hex())
        cipher, aad = self._cipher_of(keys, wrapped), name.encode() + stored[:body_at]
        body = cipher.try_decrypt(stored[body_at : -_CHECKSUM.size], aad) if cipher else None
        if body is None:
            raise damaged(name, "it was altered, and does not decrypt")
        return _decompress(name, body, size_bytes)

    @cached_property
    def _own_key(self) -> tuple[bytes, VolumeCipher]:
        fingerprint, data_key = bytes.fromhex(self.master_key), os.urandom(KEY_BYTES)
        return _KEY.pack(fingerprint, self.keys.wrap(data_key, _KEY_AAD)), VolumeCipher(data_key)

    def _unwrap(self, keys: Keys, wrapped: bytes) -> VolumeCipher | None:
        data_key = keys.unwrap(wrapped, _KEY_AAD)
        return None if data_key is None else VolumeCipher(data_key)

    def require_key(self, name: str, needed: str) -> Keys:
        """Find the present or former master key with the fingerprint `needed`, to read the object
        `name`. Raises WrongMasterKey.
        """
        try:
            if self.keys and (found := self.keys.find(needed, self.key_history)):
                return found
            instead = f"the one given is {self.keys.name}" if self.keys else "none was given"
        except BadUsage as error:  # a local fleet has no key file before its first use
            instead = error.message
        raise WrongMasterKey(
            f"{name} is encrypted under the master key {needed}, and {instead}. Give the key "
            "of the fleet that wrote it, with --master-key"
        )


def damaged(name: str, why: str) -> DamagedObject:
    """The error for an object that fails a check."""
    return DamagedObject(f"{name} is damaged: {why}")


def _checked_header(name: str, stored: bytes) -> tuple[int, int]:
    """Verify an object's header and checksum, and return its flags and its payload's size.

    Every format keeps the magic, the format number and the checksum, so that damage is not mistaken
    for a newer format.
    """
    if len(stored) < _HEADER.size + _CHECKSUM.size or not stored.startswith(_MAGIC):
        raise damaged(name, "it is not an object of a Boreal archive")
    checksum = zlib.crc32(memoryview(stored)[: -_CHECKSUM.size], zlib.crc32(name.encode()))
    if _CHECKSUM.pack(checksum) != stored[-_CHECKSUM.size :]:
        raise damaged(name, "it does not match its checksum")
    _, number, flags, size_bytes = _HEADER.unpack_from(stored)
    if number > FORMAT:
        raise NewerFormat(f"{name} is of format {number}: a newer Boreal wrote it; use that")
    if number != FORMAT or size_bytes > MAX_PAYLOAD_BYTES:
        raise damaged(name, "its header is invalid")
    return flags, size_bytes


def _decompress(name: str, body: bytes | memoryview, size_bytes: int) -> bytes:
    decompressor = zstd.ZstdDecompressor()
    try:
        payload = decompressor.decompress(body, size_bytes + 1)
    except zstd.ZstdError as error:
        raise damaged(name, "it does not decompress") from error
    if len(payload) != size_bytes or not decompressor.eof or decompressor.unused_data:
        raise damaged(name, "it does not have the size that its header says")
    return payload
