"""Messages of PostgreSQL's protocol 3.0."""

from __future__ import annotations

import struct
from typing import Final

from db_proxy.connection import Read
from db_proxy.credentials import text_of
from db_proxy.errors import ErrorCode, Rejection, malformed

HEADER: Final = struct.Struct(">BI")
"""The type, and the length, which counts itself."""
PROTOCOL_3: Final = 3 << 16
CANCEL_REQUEST, SSL_REQUEST, GSS_REQUEST = 80877102, 80877103, 80877104
MAX_SMALL_BYTES: Final = 10_000
"""PostgreSQL's limit for a startup packet, and for messages without SQL or data."""

# From clients.
QUERY, PARSE, BIND, DESCRIBE, EXECUTE, CLOSE, FLUSH, SYNC = b"QPBDECHS"
FUNCTION_CALL, COPY_DATA, COPY_DONE, COPY_FAIL, TERMINATE, PASSWORD = b"FdcfXp"
# From servers.
AUTHENTICATION, PARAMETER_STATUS, BACKEND_KEY, NEGOTIATE_VERSION, READY, ERROR = b"RSKvZE"
PARSE_COMPLETE, CLOSE_COMPLETE, PARAMETER_TYPES, ROW_DESCRIPTION, NO_DATA = b"13tTn"
DATA_ROW, COMMAND_COMPLETE, COPY_IN = b"DCG"
# Kinds of AUTHENTICATION.
OK, CLEARTEXT, MD5, SASL, SASL_CONTINUE, SASL_FINAL = 0, 3, 5, 10, 11, 12

IDLE: Final = b"I"
"""READY's status outside a transaction."""

REPORTS_ON: Final = (b"boreal.proxied", b"on")
"""With this startup parameter, the extension's session_report.c reports the next five."""
PIN, SEQUENCES, PARSE_SETTINGS = b"boreal.pin", b"boreal.sequences", b"boreal.parse_settings"
CUSTOM_NAMES, DEFAULTS = b"boreal.custom_names", b"boreal.defaults"
REPORTS: Final = frozenset((PIN, SEQUENCES, PARSE_SETTINGS, CUSTOM_NAMES, DEFAULTS))
APPLICATION_NAME: Final = b"application_name"


def message(kind: int, body: bytes = b"") -> bytes:
    """One message."""
    return HEADER.pack(kind, len(body) + 4) + body


def startup_packet(code: int, body: bytes = b"") -> bytes:
    """A first message, which has no type."""
    return struct.pack(">II", len(body) + 8, code) + body


def authentication(kind: int, body: bytes = b"") -> bytes:
    """A server's step of the login."""
    return message(AUTHENTICATION, kind.to_bytes(4) + body)


def error_message(rejection: Rejection, severity: str, routine: str = "rds_proxy") -> bytes:
    """An ErrorResponse."""
    fields = (
        *(f"S{severity}", f"V{severity}", f"C{rejection.error.sqlstate}"),
        *(f"M{rejection.message}".replace("\0", ""), f"R{routine}", "", ""),
    )
    return message(ERROR, "\0".join(fields).encode())


def is_fatal(body: bytes) -> bool:
    """Whether the server ends the session after this ErrorResponse."""
    return b"\0VFATAL\0" in body or b"\0VPANIC\0" in body


def parse_error(body: bytes) -> Rejection:
    """Read an ErrorResponse."""
    fields = {each[:1]: text_of(each[1:]) for each in body.split(b"\0")}
    return Rejection(ErrorCode(fields.get(b"C", "XX000")), fields.get(b"M", "unknown error"))


async def read_message(read: Read, most_bytes: int) -> tuple[int, bytes]:
    """The next type and body. Raises Rejection or OSError."""
    kind, length = HEADER.unpack(await read(HEADER.size))
    if not 4 <= length <= most_bytes:
        raise malformed(f"invalid message length {length}")
    return kind, await read(length - 4)
