"""A volume's cipher for C (native/cipher.c), which encrypts with the system's libcrypto."""

from __future__ import annotations

import ctypes
import os
import threading
from ctypes import c_int, c_int64, c_uint8, c_uint64, c_void_p
from functools import cache
from typing import Final
from weakref import WeakKeyDictionary

from boreal.errors import BadUsage
from boreal.rpc import openssl
from boreal.security.encryption import KEY_BYTES, SALT_BYTES, VolumeCipher

_ALGORITHMS: Final = ("EVP_aes_256_gcm", "EVP_sha256")
_FUNCTIONS: Final = (
    *("EVP_CIPHER_CTX_new", "EVP_CIPHER_CTX_free", "EVP_CIPHER_CTX_ctrl"),
    *("EVP_CipherInit_ex", "EVP_CipherUpdate", "EVP_CipherFinal_ex", "HMAC"),
)


class NativeCipher(ctypes.Structure):
    """C's `struct cipher`: a volume's data key, and a salt and nonce counter of its own."""

    _fields_ = (
        ("libcrypto", c_void_p),
        ("data_key", c_uint8 * KEY_BYTES),
        ("salt", c_uint8 * SALT_BYTES),
        ("next_nonce", c_uint64),
        ("pid", c_int64),
    )


_made: Final[WeakKeyDictionary[VolumeCipher, NativeCipher]] = WeakKeyDictionary()
_loading: Final = threading.Lock()


def cipher_address(cipher: VolumeCipher) -> int | None:
    """The address of the cipher's `struct cipher`, which is valid for as long as `cipher` exists.

    None if the volume is not encrypted.
    """
    if not cipher.encrypted:
        return None
    if cipher not in _made:
        native = NativeCipher(libcrypto=ctypes.addressof(libcrypto()), pid=os.getpid())
        native.data_key[:], native.salt[:] = cipher.data_key, os.urandom(SALT_BYTES)
        _made.setdefault(cipher, native)  # of two threads, the first wins
    return ctypes.addressof(_made[cipher])


def libcrypto() -> ctypes.Array[c_void_p]:
    """The process's `struct libcrypto`. Raises BadUsage if the system has no AES-GCM."""
    with _loading:  # C keeps its address, and `cache` could let two threads create one each
        return _load_libcrypto()


@cache
def _load_libcrypto() -> ctypes.Array[c_void_p]:
    library = ctypes.CDLL(openssl.library_name())  # libssl links to it
    algorithms = [ctypes.CFUNCTYPE(c_void_p)((each, library))() for each in _ALGORITHMS]
    if not _can_encrypt(library, algorithms[0]):
        raise BadUsage(
            "the system's OpenSSL does not offer AES-256-GCM, which encrypted volumes need. "
            "Allow it in openssl.cnf, or in the file that OPENSSL_CONF names"
        )
    functions = [ctypes.cast(library[each], c_void_p) for each in _FUNCTIONS]
    return (c_void_p * (len(algorithms) + len(functions)))(*algorithms, *functions)


def _can_encrypt(library: ctypes.CDLL, algorithm: int) -> bool:
    """Whether libcrypto provides a cipher, which OpenSSL's configuration may forbid."""
    context = ctypes.CFUNCTYPE(c_void_p)(("EVP_CIPHER_CTX_new", library))()
    initialize = ctypes.CFUNCTYPE(c_int, *[c_void_p] * 5, c_int)(("EVP_CipherInit_ex", library))
    succeeded = bool(context) and initialize(context, algorithm, None, None, None, 1) == 1
    library.EVP_CIPHER_CTX_free(c_void_p(context))
    library.ERR_clear_error()  # TLS would take a queued error for its own
    return succeeded
