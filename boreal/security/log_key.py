"""The log key, which encrypts the logs and statements that a fleet with encrypted clusters stores.

It is an X25519 key pair in the file `log-key`. Its private half is wrapped by the master key, so a
process can always write, and only reading what another process wrote needs the master key.

Each process agrees a data key with the public half, under a key pair of its own that is never
stored. A *message* is that pair's public key (32 bytes), followed by a block of
`boreal.security.encryption`. Messages are stored in three ways:

- as lines of a process's output (`encrypted_output`);
- as the blocks of a database server's log files (`encrypted_log_file`);
- as values in the files of CloudWatch Logs and Performance Insights (aws_api.sqlite_file).

Anybody who can write to those files can forge a message. Times and lengths stay readable.
"""

from __future__ import annotations

import json
import os
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from boreal.errors import BadUsage
from boreal.system.files import write_atomic

# Imported where they are used: the processes of an unencrypted fleet never need them.
if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

    from boreal.security.encryption import Keys, VolumeCipher

FILE: Final = "log-key"
PENDING_FILE: Final = "log-key.pending"
"""The file's name while a fleet's plain logs are being encrypted."""
VARIABLE: Final = "BOREAL_LOG_KEY"
"""The variable that tells a process of a local fleet the path of the file, which need not exist."""
OVERHEAD_BYTES: Final = 72
"""How much longer a message is than its plaintext."""
UNREADABLE: Final = "Boreal: this text is encrypted, and it is damaged or its key is missing"
"""What readers show in place of a message that cannot be decrypted."""
_FORMAT: Final = 1
_PUBLIC_BYTES: Final = 32
_WRAPPED_AS: Final = b"log key"
_CIPHERS: Final = 256
"""The number of cached data keys, one per process that wrote messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Stored:
    """The content of the key's file. Keys are in hexadecimal."""

    format: int = _FORMAT
    public: str
    wrapped: str
    master: str
    """The fingerprint of the master key that wraps the private half."""
    master_file: str
    """The master key's file, relative to the directory of this one if it is there."""


class LogKey:
    """The log key in `file`, which may be created later. Thread-safe.

    Its methods raise BadUsage if the file is damaged.
    """

    def __init__(self, file: Path) -> None:
        self.file = file
        self._exists = False
        self._private: X25519PrivateKey | None = None
        self._own: tuple[int, bytes, VolumeCipher] | None = None
        """The pid, the public key and the cipher with which this process encrypts."""
        self._ciphers: dict[bytes, VolumeCipher] = {}

    @classmethod
    def in_directory(cls, directory: Path) -> LogKey:
        """The log key of the local fleet, or of the AWS API in a container, with that directory."""
        return cls(directory.absolute() / FILE)

    @classmethod
    def of_process(cls) -> LogKey | None:
        """The log key of the local fleet that started this process; None in a container."""
        return cls(Path(file)) if (file := os.environ.get(VARIABLE)) else None

    def exists(self) -> bool:
        """Whether the key has been created, so that logs must be encrypted."""
        self._exists = self._exists or self.file.exists()
        return self._exists

    def store(self, keys: Keys) -> None:
        """Create the key, or wrap it with the present master key of `keys`, which has a file.

        Raises BadUsage if neither that master key nor a former one opens it.
        """
        from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

        place = keys.file.absolute() if keys.file else Path()
        if place.is_relative_to(directory := self.file.absolute().parent):
            place = place.relative_to(directory)
        if self.file.exists():
            stored = self._read()
            if (stored.master, stored.master_file) == (keys.name, str(place)):
                return
            private = self._unwrap(stored, keys)
        else:
            private = X25519PrivateKey.generate()
        stored = _Stored(
            public=private.public_key().public_bytes_raw().hex(),
            wrapped=keys.wrap(private.private_bytes_raw(), _WRAPPED_AS).hex(),
            master=keys.name,
            master_file=str(place),
        )
        write_atomic(self.file, json.dumps(asdict(stored), indent=2) + "\n")

    def unlock(self) -> X25519PrivateKey:
        """Return the private half. Raises BadUsage if the master key is missing or another one."""
        from boreal.security.encryption import Keys

        if self._private is None:
            stored = self._read()
            self._private = self._unwrap(stored, Keys(file=self.file.parent / stored.master_file))
        return self._private

    def encrypt(self, data: bytes, aad: bytes) -> bytes:
        """Return `data` as a message that is bound to `aad`, which names where it is stored."""
        if self._own is None or self._own[0] != os.getpid():
            from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

            pair = X25519PrivateKey.generate()
            cipher = _agree(pair, bytes.fromhex(self._read().public))
            self._own = os.getpid(), pair.public_key().public_bytes_raw(), cipher
        _, public, cipher = self._own
        return public + cipher.encrypt(data, aad)

    def decrypt(self, message: bytes, aad: bytes) -> bytes | None:
        """Decrypt a message; None if it was altered, or if its key is not at hand."""
        public, own = message[:_PUBLIC_BYTES], self._own
        cipher = own[2] if own and own[1] == public else self._ciphers.get(public)
        if cipher is None:
            try:
                cipher = _agree(self.unlock(), public)
            except BadUsage, ValueError:  # the latter: these bytes are no public key
                return None
            if len(self._ciphers) >= _CIPHERS:
                self._ciphers = {}
            self._ciphers[public] = cipher
        return cipher.try_decrypt(message[_PUBLIC_BYTES:], aad)

    def _read(self) -> _Stored:
        try:
            fields = json.loads(self.file.read_bytes())
            if (found := fields["format"]) != _FORMAT:
                raise BadUsage(f"{self.file} has format {found}, and this version knows {_FORMAT}")
            return _Stored(**fields)
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise BadUsage(
                f"cannot read the log key {self.file}: {error}. Put it back; or give up the "
                "encrypted logs: delete it, and restart the fleet"
            ) from error

    def _unwrap(self, stored: _Stored, keys: Keys) -> X25519PrivateKey:
        from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

        master = keys.find(stored.master)
        private = master.unwrap(bytes.fromhex(stored.wrapped), _WRAPPED_AS) if master else None
        if private is None:
            raise BadUsage(
                f"{keys.file} does not open {self.file}, which needs the master key "
                f"{stored.master}. Put that key back; or give up the encrypted logs: delete "
                f"{self.file}, and restart the fleet"
            )
        return X25519PrivateKey.from_private_bytes(private)


def _agree(private: X25519PrivateKey, public: bytes) -> VolumeCipher:
    """The cipher under the data key that two key pairs share."""
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PublicKey

    from boreal.security.encryption import VolumeCipher

    return VolumeCipher(private.exchange(X25519PublicKey.from_public_bytes(public)))
