"""Encryption at rest: user data in a volume's files is encrypted under that volume's key.

There are three levels of keys:
- The master key belongs to a node, or to all of them, and is stored elsewhere (`Keys`).
- The data key is random, one per volume and node, and is stored beside the volume, wrapped by the
  master key (storage_node.key_file). The archive has its own (boreal.archive.envelope).
- The session key is derived from the data key and a random salt for one process, and is never
  stored.

A rotation replaces only the master key. The *key history* has each former master key, wrapped by
its successor, under the name `FORMER-SUCCESSOR` of their fingerprints. It is no secret, and lets
the present key alone open what cannot be rewritten: archived objects, and a disk that was away.

A block is salt (16 bytes), nonce counter (8), AES-256-GCM ciphertext and tag (16). Its location is
the associated data (AAD), so a block that was altered or moved does not decrypt. Each session key
counts nonces from zero and every process draws a new salt, so no nonce is reused, however often a
location is rewritten. A storage node's C code draws a salt of its own (storage_node.native_cipher).

**Encrypted:** the WAL (storage_node.log.encrypted_file), imported pages and page images
(storage_node.index), bundle contents and manifests, and replication slots. Logs have a key of their
own (boreal.security.log_key).

**Not encrypted:** the state file (epochs, LSNs, system identifier), file sizes and times, database,
relation and block numbers, relation sizes, which record changed which page (`*.layer`), the length
of a compressed page, and the end of the WAL. These reveal activity and how repetitive a page is.
Process memory, swap and the instances' caches are out of scope.

**Not detected:** rollback of a whole file or disk, which would need a counter outside the disk.
Partial rollback mostly is: a WAL page is authenticated with the previous page's tag, and a page
image with its LSN. Unencrypted data has checksums against accidents only. An attacker who can write
to the disk can remove data, but cannot forge a page or a byte of WAL.
"""

from __future__ import annotations

import base64
import binascii
import json
import os
import shlex
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from hmac import digest as hmac_digest
from itertools import count
from pathlib import Path
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from boreal.errors import BadUsage, CorruptData
from boreal.system import user_text
from boreal.system.files import write_atomic

KEY_BYTES: Final = 32
SALT_BYTES: Final = 16
TAG_BYTES: Final = 16
_NUMBER_BYTES: Final = 8
_HEAD_BYTES: Final = SALT_BYTES + _NUMBER_BYTES
OVERHEAD_BYTES: Final = _HEAD_BYTES + TAG_BYTES
"""How much longer an encrypted block is than its plaintext."""
_NONCE_BYTES: Final = 12
_NONCE_START: Final = bytes(_NONCE_BYTES - _NUMBER_BYTES)
_CIPHERS: Final = 256
"""The number of cached session keys, one per process that wrote the data."""
_COMMAND_S: Final = 60.0
_HISTORY_FORMAT: Final = 1


class VolumeCipher:
    """Encrypts and decrypts one volume's blocks. Thread-safe, but not usable across a fork."""

    encrypted = True

    def __init__(self, data_key: bytes) -> None:
        self.data_key = data_key
        self._name_key = _derive(data_key, b"names")
        self._ciphers: dict[bytes, AESGCM] = {}
        self._salt = os.urandom(SALT_BYTES)
        self._cipher = self._cipher_of(self._salt)
        self._numbers = count()
        self._pid = os.getpid()

    def encrypt(self, data: bytes, aad: bytes) -> bytes:
        """Encrypt a block and bind it to `aad`, the associated data that names where it is stored.
        No other kind of block may use the same `aad`.
        """
        if os.getpid() != self._pid:
            raise RuntimeError("a cipher must not be used across a fork: its nonces would repeat")
        number = next(self._numbers).to_bytes(_NUMBER_BYTES, "big")
        return self._salt + number + self._cipher.encrypt(_NONCE_START + number, data, aad)

    def decrypt(self, block: bytes, aad: bytes) -> bytes:
        """Decrypt a block. Raises CorruptData if it was altered or belongs to another location."""
        data = self.try_decrypt(block, aad)
        if data is None:
            raise CorruptData("an encrypted block was altered, or belongs elsewhere")
        return data

    def try_decrypt(self, block: bytes, aad: bytes) -> bytes | None:
        """Decrypt a block; None if it was altered or belongs to another location."""
        if len(block) < OVERHEAD_BYTES:
            return None
        salt = block[:SALT_BYTES]
        cipher = self._ciphers.get(salt) or self._cipher_of(salt)
        nonce = _NONCE_START + block[SALT_BYTES:_HEAD_BYTES]
        try:
            return cipher.decrypt(nonce, memoryview(block)[_HEAD_BYTES:], aad)
        except InvalidTag:
            return None

    def name(self, digest: bytes) -> str:
        """A file name for the content with this hash that does not reveal the hash."""
        return hmac_digest(self._name_key, digest, "sha256").hex()

    def _cipher_of(self, salt: bytes) -> AESGCM:
        if len(self._ciphers) >= _CIPHERS:
            self._ciphers = {}
        cipher = self._ciphers[salt] = AESGCM(_derive(self.data_key, b"sealing", salt))
        return cipher


class NoCipher(VolumeCipher):
    """The identity cipher of an unencrypted volume."""

    encrypted = False

    def __init__(self) -> None:
        """Create the cipher, which needs no key."""

    def encrypt(self, data: bytes, aad: bytes) -> bytes:  # noqa: ARG002 - as the others
        """Return `data` unchanged."""
        return data

    def decrypt(self, block: bytes, aad: bytes) -> bytes:  # noqa: ARG002
        """Return `block` unchanged."""
        return block

    def try_decrypt(self, block: bytes, aad: bytes) -> bytes | None:  # noqa: ARG002
        """Return `block` unchanged; this never fails."""
        return block

    def name(self, digest: bytes) -> str:
        """A file name for the content with this hash: the hash itself, in hexadecimal."""
        return digest.hex()


NO_CIPHER: Final = NoCipher()


@dataclass(frozen=True)
class Keys:
    """The source of a master key, if any. It wraps data keys.

    Each process reads the master key once, on first use. Further lines of the file, or of the
    command's output, are former master keys.
    """

    file: Path | None = None
    """The file that holds the master key: 32 bytes as hex or base64."""
    command: str | None = None
    """A command that prints the master key. It is run without a shell."""
    key: bytes | None = field(default=None, repr=False)
    """The master key itself, as a client hands it over for a restore."""
    history_file: Path | None = None
    """The file of the key history, which need not exist."""
    on_request: bool = False
    """Whether only the volumes that require it are encrypted. The key then need not exist before
    the first one.
    """

    def __bool__(self) -> bool:
        """Whether there is a master key."""
        return self.file is not None or self.command is not None or self.key is not None

    @property
    def _master(self) -> bytes:
        return self._given[0]

    @cached_property
    def _given(self) -> list[bytes]:
        if self.key is not None:
            is_raw = len(self.key) == KEY_BYTES
            return [self.key] if is_raw else _parse_keys(self.key, "the given key")
        if self.file is not None and self.command is not None:
            raise BadUsage("give --master-key or --master-key-command, not both")
        if self.file is not None:
            try:
                return _parse_keys(self.file.read_bytes(), str(self.file))
            except OSError as error:
                raise BadUsage(
                    f"cannot read the master key {self.file}: {error.strerror}"
                ) from error
        return _parse_keys(_run_key_command(self.command or ""), "what --master-key-command prints")

    def check(self) -> None:
        """Raise BadUsage if a master key is needed now and cannot be read."""
        if self and not self.on_request:
            _ = self._master

    @property
    def name(self) -> str:
        """A short fingerprint of the master key, for messages."""
        return _derive(self._master, b"name")[:4].hex()

    def wrap(self, data_key: bytes, aad: bytes) -> bytes:
        """Encrypt a data key under the master key, for the use that `aad` names."""
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._wrapping.encrypt(nonce, data_key, aad)

    def unwrap(self, wrapped: bytes, aad: bytes) -> bytes | None:
        """Decrypt a wrapped data key; None if it was altered, or wrapped by another key or for
        another use.
        """
        try:
            return self._wrapping.decrypt(wrapped[:_NONCE_BYTES], wrapped[_NONCE_BYTES:], aad)
        except InvalidTag, ValueError:
            return None

    def replacing(self, former: Keys) -> dict[str, bytes]:
        """The key history's entry for a rotation from `former` to this master key: the former key
        wrapped by this one, under both fingerprints.
        """
        name = f"{former.name}-{self.name}"
        return {name: self.wrap(former._master, _history_aad(name))}

    def history(self) -> dict[str, bytes]:
        """The former master keys, each wrapped by a later one: the entries of `history_file`, and
        one for each former key that was given with this key.
        """
        history = _read_history(self.history_file) if self.history_file else {}
        for key in set(self._given) - {self._master}:
            history |= self.replacing(Keys(key=key))
        return history

    def former(self, more_history: Mapping[str, bytes] | None = None) -> dict[str, Keys]:
        """The master keys that this one has replaced, directly or not, by fingerprint."""
        history = {**(more_history or {}), **self.history()}
        found: dict[str, Keys] = {}
        successors = [self]
        while successors:
            successor = successors.pop()
            suffix = f"-{successor.name}"
            for name in [name for name in history if name.endswith(suffix)]:
                if key := successor.unwrap(history.pop(name), _history_aad(name)):
                    successors.append(Keys(key=key))
                    found[name.removesuffix(suffix)] = successors[-1]
        return found

    def find(self, name: str, more_history: Mapping[str, bytes] | None = None) -> Keys | None:
        """The master key with this fingerprint, if it is the present one or a former one."""
        return self if name == self.name else self.former(more_history).get(name)

    @property
    def _wrapping(self) -> AESGCM:
        return AESGCM(_derive(self._master, b"wrapping"))


def write_history(file: Path, history: Mapping[str, bytes]) -> None:
    """Store a key history, durably."""
    keys = {name: wrapped.hex() for name, wrapped in history.items()}
    write_atomic(file, json.dumps({"format": _HISTORY_FORMAT, "keys": keys}, indent=2) + "\n")


def _read_history(file: Path) -> dict[str, bytes]:
    try:
        content = json.loads(file.read_bytes())
        if (number := content["format"]) != _HISTORY_FORMAT:
            raise BadUsage(f"{file} is of format {number}: a newer Boreal wrote it; use that")
        return {name: bytes.fromhex(wrapped) for name, wrapped in content["keys"].items()}
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise BadUsage(
            f"the key history {file} cannot be read. Put a copy back; or delete it, if every "
            "storage node has started since the last rotation"
        ) from error


def _history_aad(name: str) -> bytes:
    return b"boreal former master key " + name.encode()


def parse_key(text: bytes, source: str) -> bytes:
    """Parse a key file's text and return its present master key. Raises BadUsage, which names
    `source` and never quotes the text.
    """
    return _parse_keys(text, source)[0]


def _parse_keys(text: bytes, source: str) -> list[bytes]:
    lines = user_text.decode(text, source, strict=False).split()
    return [_parse_line(line, source) for line in lines or [""]]


def _parse_line(text: str, source: str) -> bytes:
    try:
        key = bytes.fromhex(text) if len(text) == 2 * KEY_BYTES else _from_base64(text)
    except ValueError, binascii.Error:
        key = b""
    if len(key) != KEY_BYTES:
        raise BadUsage(
            f"{source} is not a master key: expected {KEY_BYTES} random bytes as hex or base64, as "
            f"`openssl rand -hex {KEY_BYTES}` prints them"
        )
    return key


def _from_base64(text: str) -> bytes:
    return base64.b64decode(text, validate=True)


def _run_key_command(command: str) -> bytes:
    try:
        done = subprocess.run(
            shlex.split(command),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_COMMAND_S,
            check=False,
        )
    except (OSError, ValueError, IndexError, subprocess.TimeoutExpired) as error:
        why = type(error).__name__ if isinstance(error, subprocess.TimeoutExpired) else str(error)
        raise BadUsage(f"--master-key-command cannot be run: {why}") from error
    if done.returncode:
        why = done.stderr.decode(errors="replace").strip()[-500:]
        raise BadUsage(f"--master-key-command failed with status {done.returncode}: {why}")
    return done.stdout


def _derive(key: bytes, purpose: bytes, salt: bytes | None = None) -> bytes:
    return HKDF(SHA256(), KEY_BYTES, salt, b"boreal " + purpose).derive(key)
