"""MySQL's password hashes, for the passwords that Boreal must set whatever rules a user has chosen.

The component validate_password checks only passwords that a statement gives in clear text.
"""

from __future__ import annotations

import secrets
import string
from hashlib import sha1, sha256
from typing import Final

REJECTED_BY_RULES: Final = 1819
"""The error number ER_NOT_VALID_PASSWORD."""
PLUGIN_OF_ACCOUNT: Final = "SELECT plugin FROM mysql.user WHERE user = %s AND host = '%%'"
_NATIVE: Final = "mysql_native_password"
_ROUNDS: Final = 5000
_ALPHABET: Final = f"./{string.digits}{string.ascii_uppercase}{string.ascii_lowercase}"


def as_hash(statement: str, plugin: str, password: str) -> tuple[str, str]:
    """Rewrite a statement with `IDENTIFIED BY %s` to take a hash; return it and the hash.

    `plugin` is the account's authentication plugin.
    """
    if plugin == _NATIVE:
        hashed = "*" + sha1(sha1(password.encode()).digest()).hexdigest().upper()  # noqa: S324
    else:
        plugin, salt = "caching_sha2_password", secrets.token_hex(10)
        hashed = f"$A${_ROUNDS // 1000:03}${salt}{_sha_crypt(password.encode(), salt.encode())}"
    return statement.replace("IDENTIFIED BY", f"IDENTIFIED WITH {plugin} AS"), hashed


def _sha_crypt(password: bytes, salt: bytes) -> str:
    """The digest of SHA-crypt with SHA-256. Unlike crypt(3), MySQL uses 20 bytes of salt."""

    def repeated(block: bytes, length: int) -> bytes:
        return (block * (length // len(block) + 1))[:length]

    size = len(password)
    alternate = sha256(password + salt + password).digest()
    by_bit = (alternate if size >> bit & 1 else password for bit in range(size.bit_length()))
    digest = sha256(password + salt + repeated(alternate, size) + b"".join(by_bit)).digest()
    key = repeated(sha256(password * size).digest(), size)
    salt = repeated(sha256(salt * (16 + digest[0])).digest(), len(salt))
    for number in range(_ROUNDS):
        first, last = (key, digest) if number % 2 else (digest, key)
        digest = sha256(first + salt * (number % 3 > 0) + key * (number % 7 > 0) + last).digest()
    # Base 64 of the bytes in SHA-crypt's order, with the least significant bits first.
    order = [(21 * group + offset) % 30 for group in range(10) for offset in (20, 10, 0)]
    bits = int.from_bytes(bytes(digest[index] for index in (*order, 30, 31)), "little")
    return "".join(_ALPHABET[bits >> shift & 63] for shift in range(0, 256, 6))
