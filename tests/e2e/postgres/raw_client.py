"""A client that sends any messages of PostgreSQL's protocol, after psycopg has logged it in."""

from __future__ import annotations

import os
import socket

import psycopg

from db_proxy.postgres import wire
from tests.support.waiting import TIMEOUT_S

SYNC = wire.message(wire.SYNC)
EXECUTE = wire.message(wire.EXECUTE, bytes(5))


def query(sql):
    return wire.message(wire.QUERY, sql + b"\0")


def parse(name, sql):
    return wire.message(wire.PARSE, b"%b\0%b\0\0\0" % (name, sql))


def bind(name):
    return wire.message(wire.BIND, b"\0%b\0" % name + bytes(6))


def describe(name):
    return wire.message(wire.DESCRIBE, b"S%b\0" % name)


def close(name):
    return wire.message(wire.CLOSE, b"S%b\0" % name)


class RawClient:
    def __init__(self, dsn):
        self._login = psycopg.connect(dsn, sslmode="disable")
        self.socket = socket.socket(fileno=os.dup(self._login.fileno()))
        self.socket.settimeout(TIMEOUT_S)
        self._input = self.socket.makefile("rb")

    def responses(self, batches):
        """Up to that many ReadyForQuery. Of an error, only its SQLSTATE."""
        found = []
        while batches:
            kind, length = wire.HEADER.unpack(self._input.read(5))
            body = self._input.read(length - 4)
            batches -= kind == wire.READY
            is_notice = kind in b"EN"
            found.append((chr(kind), wire.parse_error(body).error.sqlstate if is_notice else body))
        return found

    def close(self):
        self._input.close()
        self.socket.close()
        self._login.close()
