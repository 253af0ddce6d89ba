"""The base of Boreal's blocking connections to MySQL."""

from __future__ import annotations

import ssl
from contextlib import suppress

import pymysql


class MysqlConnection(pymysql.connections.Connection):
    """A PyMySQL connection whose loss does not fail the thread's other connections.

    When a TLS read fails, Python can leave the error in OpenSSL's queue for that thread. The next
    read that has to wait, on any socket, then raises it again.
    """

    def _force_close(self) -> None:
        super()._force_close()  # type: ignore[misc]
        with suppress(ssl.SSLError):  # `ssl` has no call that only empties the queue
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).set_ciphers("none")
