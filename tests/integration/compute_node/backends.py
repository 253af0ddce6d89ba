"""Waiting for the backends of closed connections to exit."""

from __future__ import annotations

from contextlib import suppress

import psutil

from tests.support.stock_postgres import StockPostgres
from tests.support.waiting import until


def await_backends(postgres: StockPostgres, count: int) -> None:
    """Wait until exactly `count` processes serve connections to the Unix socket.

    A backend counts against the connection limits until it exits, which is after its client has
    closed or was refused, and after pg_stat_activity has stopped listing it.
    """

    def backends() -> int:
        found = 0
        for child in psutil.Process(postgres.pid).children():
            with suppress(psutil.NoSuchProcess):
                found += "[local]" in " ".join(child.cmdline())
        return found

    until(lambda: backends() == count, f"{count} backends")
