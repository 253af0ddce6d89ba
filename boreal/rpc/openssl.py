"""Mutual TLS by the system's libssl, for connections that C threads take over.

Python's `ssl` module does not share its sessions with other code. The rules here are those of
`Identity.client_context`, `server_context` and `hosting_context`, so either end may use either
library.
"""

from __future__ import annotations

import ctypes
import os
import ssl
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from ctypes import POINTER, c_char_p, c_int, c_long, c_size_t, c_ubyte, c_uint, c_ulong, c_void_p
from enum import IntEnum
from functools import cache, lru_cache, partial
from typing import Any, Final

from boreal.errors import BadUsage
from boreal.rpc.channel import TLS_FUNCTIONS, Channel
from boreal.rpc.identity import PEER_NAME, Identity
from boreal.system.syscalls import memfd_create

_LIBRARY_NAMES: Final = ("libssl.so.3", "libssl.so.1.1")
"""The names under which libssl is looked for, the newest first."""

_ChooseProtocol: Final = ctypes.PYFUNCTYPE(
    c_int, c_void_p, POINTER(c_void_p), POINTER(c_ubyte), c_void_p, c_uint, c_void_p
)
"""The type of OpenSSL's callback that chooses the ALPN protocol (SSL_CTX_alpn_select_cb_func)."""
_SIGNATURES: Final[dict[str, tuple[Any, ...]]] = {
    "TLS_method": (c_void_p,),
    "SSL_CTX_new": (c_void_p, c_void_p),
    "SSL_CTX_free": (None, c_void_p),
    "SSL_CTX_ctrl": (c_long, c_void_p, c_int, c_long, c_void_p),
    "SSL_CTX_load_verify_locations": (c_int, c_void_p, c_char_p, c_char_p),
    "SSL_CTX_use_certificate_chain_file": (c_int, c_void_p, c_char_p),
    "SSL_CTX_use_PrivateKey_file": (c_int, c_void_p, c_char_p, c_int),
    "SSL_CTX_set_verify": (None, c_void_p, c_int, c_void_p),
    "SSL_CTX_set_num_tickets": (c_int, c_void_p, c_size_t),
    "SSL_CTX_set_default_read_buffer_len": (None, c_void_p, c_size_t),
    "SSL_CTX_set_alpn_select_cb": (None, c_void_p, _ChooseProtocol, c_void_p),
    "SSL_get0_alpn_selected": (None, c_void_p, POINTER(c_void_p), POINTER(c_uint)),
    "SSL_get0_verified_chain": (c_void_p, c_void_p),
    "SSL_new": (c_void_p, c_void_p),
    "SSL_free": (None, c_void_p),
    "SSL_set_fd": (c_int, c_void_p, c_int),
    "SSL_set1_host": (c_int, c_void_p, c_char_p),
    "SSL_set_accept_state": (None, c_void_p),
    "SSL_set_connect_state": (None, c_void_p),
    "SSL_do_handshake": (c_int, c_void_p),
    "SSL_get_error": (c_int, c_void_p, c_int),
    "ERR_clear_error": (None,),
    "ERR_peek_error": (c_ulong,),
    "ERR_reason_error_string": (c_char_p, c_ulong),
}
# From ssl.h.
_FILETYPE_PEM: Final = 1
_VERIFY_PEER, _FAIL_IF_NO_PEER_CERT = 1, 2
_CTRL_MODE, _CTRL_SET_READ_AHEAD, _CTRL_SET_MIN_PROTO_VERSION = 33, 41, 123
_ENABLE_PARTIAL_WRITE, _ACCEPT_MOVING_WRITE_BUFFER = 1, 2
_TLSEXT_OK, _TLSEXT_NO_ACK = 0, 3
_READ_AHEAD_BYTES: Final = 64 * 1024
"""The size of OpenSSL's read-ahead buffer. Without read-ahead, each TLS record takes two system
calls.
"""


class Handshake(IntEnum):
    """How far a handshake has come. The values are those of SSL_get_error."""

    DONE = 0
    WANTS_READ = 2
    WANTS_WRITE = 3


@cache
def library_name() -> str:
    """The name under which the system's libssl loads. Raises BadUsage if there is none."""
    for name in _LIBRARY_NAMES:
        with suppress(OSError):  # not this one
            ctypes.CDLL(name)
            return name
    raise BadUsage(
        f"Boreal needs OpenSSL, and neither {' nor '.join(_LIBRARY_NAMES)} can be loaded. "
        "Install it: apt-get install libssl3"
    )


@cache
def _libssl() -> ctypes.PyDLL:
    library = ctypes.PyDLL(library_name())
    for name, (result, *arguments) in _SIGNATURES.items():
        function = getattr(library, name)
        function.restype, function.argtypes = result, arguments
    return library


def take_error() -> OSError:
    """The reason for the last failed call of this thread. It clears OpenSSL's error queue."""
    libssl = _libssl()
    code = libssl.ERR_peek_error()
    libssl.ERR_clear_error()  # Python's `ssl` module may share the queue
    if not code:
        return ConnectionResetError("the peer closed the connection")
    reason = libssl.ERR_reason_error_string(code) or b"no reason given"
    return ssl.SSLError(ssl.SSL_ERROR_SSL, f"TLS failed: {reason.decode()}")


def _checked(result: int | None) -> int:
    if not result or result < 0:
        raise take_error()
    return result


@contextmanager
def _as_file(content: bytes) -> Iterator[bytes]:
    """Yield a path from which OpenSSL can read `content`, because the files on disk may have been
    renewed.
    """
    with os.fdopen(memfd_create("pem"), "wb", buffering=0) as file:
        file.write(content)
        yield b"/proc/self/fd/%d" % file.fileno()


def _choose_protocol(hosted: bytes, _session: int, *arguments: Any) -> int:
    """Choose `hosted` if the client's ALPN list has it. Each name there follows its length."""
    chosen, chosen_bytes, address, size_bytes, _ = arguments
    offered, at = ctypes.string_at(address, size_bytes), 0
    while at < len(offered):
        begin, at = at + 1, at + 1 + offered[at]
        if offered[begin:at] == hosted:
            chosen[0], chosen_bytes[0] = address + begin, len(hosted)
            return _TLSEXT_OK
    return _TLSEXT_NO_ACK


class _Context:
    """An SSL_CTX that requires a certificate of the identity's authority from the peer."""

    def __init__(self, identity: Identity, hosted_protocol: str) -> None:
        """Create the OpenSSL context for an identity. With `hosted_protocol`, a client may
        negotiate that, and may show no certificate.
        """
        libssl = _libssl()
        self.address = context = _checked(libssl.SSL_CTX_new(libssl.TLS_method()))
        weakref.finalize(self, libssl.SSL_CTX_free, context).atexit = False
        with _as_file(identity.authority) as path:
            _checked(libssl.SSL_CTX_load_verify_locations(context, path, None))
        with _as_file(identity.certificate_and_key) as path:
            _checked(libssl.SSL_CTX_use_certificate_chain_file(context, path))
            _checked(libssl.SSL_CTX_use_PrivateKey_file(context, path, _FILETYPE_PEM))
        if hosted_protocol:
            self._choose = _ChooseProtocol(partial(_choose_protocol, hosted_protocol.encode()))
            libssl.SSL_CTX_set_alpn_select_cb(context, self._choose, None)
        required = 0 if hosted_protocol else _FAIL_IF_NO_PEER_CERT
        libssl.SSL_CTX_set_verify(context, _VERIFY_PEER | required, None)
        control = libssl.SSL_CTX_ctrl
        _checked(control(context, _CTRL_SET_MIN_PROTO_VERSION, ssl.TLSVersion.TLSv1_3, None))
        control(context, _CTRL_MODE, _ENABLE_PARTIAL_WRITE | _ACCEPT_MOVING_WRITE_BUFFER, None)
        control(context, _CTRL_SET_READ_AHEAD, 1, None)
        libssl.SSL_CTX_set_default_read_buffer_len(context, _READ_AHEAD_BYTES)
        libssl.SSL_CTX_set_num_tickets(context, 0)


_context_of = lru_cache(maxsize=4)(_Context)


class Session:
    """One end of a TLS connection on a non-blocking socket, which it does not own."""

    def __init__(
        self, identity: Identity, socket: int, *, is_server: bool, hosted_protocol: str = ""
    ) -> None:
        """Create a TLS session on `socket`. Raises OSError if OpenSSL refuses the identity.

        A server with a `hosted_protocol` must check `has_peer_certificate` after the handshake.
        """
        libssl = _libssl()
        self._context = _context_of(identity, hosted_protocol)  # it owns the ALPN callback
        self._address = session = _checked(libssl.SSL_new(self._context.address))
        weakref.finalize(self, libssl.SSL_free, session).atexit = False
        _checked(libssl.SSL_set_fd(session, socket))
        if is_server:
            libssl.SSL_set_accept_state(session)
        else:
            _checked(libssl.SSL_set1_host(session, PEER_NAME.encode()))
            libssl.SSL_set_connect_state(session)
        functions = (ctypes.cast(getattr(libssl, name), c_void_p) for name in TLS_FUNCTIONS)
        self.channel = Channel(socket, session, *functions)
        """The connection in the form that C code takes. It is valid after the handshake, while this
        object exists.
        """

    @property
    def has_peer_certificate(self) -> bool:
        """Whether the peer has shown a certificate of the authority in a completed handshake."""
        return bool(_libssl().SSL_get0_verified_chain(self._address))

    def selected_alpn_protocol(self) -> str | None:
        """The protocol that was negotiated, as `ssl.SSLObject` reports it."""
        name, size_bytes = c_void_p(), c_uint()
        _libssl().SSL_get0_alpn_selected(self._address, name, size_bytes)
        return ctypes.string_at(name, size_bytes.value).decode() if name else None

    def handshake(self) -> Handshake:
        """Advance the TLS handshake without blocking, and return its state. Raises OSError if it
        has failed.
        """
        libssl = _libssl()
        libssl.ERR_clear_error()
        result = libssl.SSL_do_handshake(self._address)
        try:
            return Handshake(libssl.SSL_get_error(self._address, result))
        except ValueError:
            raise take_error() from None
