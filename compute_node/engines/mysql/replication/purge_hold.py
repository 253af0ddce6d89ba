"""Holds back the writer's purge to its readers' oldest snapshot, as Aurora does.

A reader has its own undo logs and does not need the writer's. But an application must find here, as
on Aurora, that a long transaction on a reader makes the writer's history list grow.
A snapshot's age is an LSN: the snapshot has every commit up to it.
"""

import asyncio
import json
from collections.abc import Callable, Iterable
from typing import Final, NoReturn

from boreal.concurrency.waiting import until_beat_s
from boreal.types import Lsn
from compute_node.engines.mysql.server.session import Row, Session

_READER_POLL_S: Final = 1.0
_WRITER_POLL_S: Final = 0.25
_TRANSACTIONS: Final = """SELECT trx_mysql_thread_id, trx_started FROM information_schema.innodb_trx
    WHERE trx_mysql_thread_id <> 0 AND trx_isolation_level <> 'READ COMMITTED'"""
"""A query for the transactions that keep a snapshot. A prepared one has no thread."""


class OldestSnapshot:
    """Tracks the oldest snapshot that a reader's sessions have or may yet take."""

    def __init__(self) -> None:
        self._polled_at = Lsn(0)
        """The LSN that the reader had replayed just before the last poll."""
        self._snapshots: dict[Row, Lsn] = {}

    @property
    def lsn(self) -> Lsn:
        """An LSN up to which every snapshot has all commits; 0 before the first poll."""
        return min(self._snapshots.values(), default=self._polled_at)

    def record(self, replayed: Lsn, transactions: Iterable[Row]) -> None:
        """Record the open `transactions`, which were listed after the reader reached `replayed`."""
        # One that the last poll did not list has begun since.
        began = self._polled_at or replayed
        self._snapshots = {each: self._snapshots.get(each, began) for each in transactions}
        self._polled_at = replayed

    async def watch(
        self, session: Session, replayed: Callable[[], Lsn], on_poll: Callable[[], None]
    ) -> NoReturn:
        """Poll the reader's transactions until cancelled, except while `lsn` cannot rise.

        Raises pymysql.Error.
        """
        while True:
            if (reached := replayed()) != self.lsn:
                self.record(reached, await session.execute(_TRANSACTIONS))
                on_poll()
            await asyncio.sleep(until_beat_s(_READER_POLL_S))


class PurgeHold:
    """Drives the read views that the writer's plugin (`read_views.c`) keeps for the readers."""

    def __init__(self) -> None:
        self._views: list[list[int]] = []
        """Each view's LSN and transaction id, the oldest first."""

    def transaction_id(self, snapshot: int) -> int:
        """The writer's transaction id up to which the snapshot at this LSN lets it purge.

        It is 0 before the first read view.
        """
        older = [number for lsn, number in self._views if lsn <= snapshot]
        return max(older, default=self._views[0][1] if self._views else 0)

    async def run(
        self, session: Session, durable: Callable[[], Lsn], oldest_snapshot: Callable[[], Lsn]
    ) -> NoReturn:
        """Tell the plugin how far the purge may go, until cancelled.

        `oldest_snapshot` returns 0 without readers. Raises pymysql.Error.
        """
        told = None
        while True:
            oldest = oldest_snapshot()
            if (positions := (durable() if oldest else 0, oldest)) != told:
                query = "SELECT aurora_keep_read_views(%s, %s)"
                ((listing,),) = await session.execute(query, positions)
                self._views, told = json.loads(listing), positions
            await asyncio.sleep(until_beat_s(_WRITER_POLL_S))
