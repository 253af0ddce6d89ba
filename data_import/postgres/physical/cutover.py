"""The proof that the new cluster has every commit of the source. It locks nothing there.

Every write takes a transaction id. So if none is in progress at some LSN, and the next id is still
unused later, the WAL up to that LSN has all commits so far.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable

from boreal.errors import NotNow
from boreal.operations.reporter import Reporter
from boreal.types import Lsn, parse_lsn, record_end_before
from data_import.postgres.server import Session, column, run, value

_QUIET_S = 1.0
_RETRY_S = 0.1
_WRITERS = """
select distinct coalesce('pid ' || pid, 'a prepared transaction') from pg_locks
where locktype = 'transactionid' and mode = 'ExclusiveLock'
"""


class StillWritten(NotNow):
    """The source is still being written to. The message gives the evidence."""


class Quiet:
    """A watch for writes to the source, from a moment at which there were none.

    Raises StillWritten.
    """

    def __init__(self, source: Session) -> None:
        self._source = source
        self._xid = int(value(source, "select txid_current()"))
        if writers := column(source, _WRITERS):
            raise StillWritten(f"by {', '.join(writers[:5])}")
        self._since = time.monotonic()
        self.lsn = self.check()
        """The LSN up to which the source's WAL has all commits.

        The commit of `check`'s own query makes the source flush its WAL that far.
        """

    def check(self) -> Lsn:
        """Return the end of the source's last WAL record. Raises StillWritten if a transaction has
        begun to write since the last check.
        """
        ((xid, lsn),) = run(
            self._source, "select txid_current(), pg_current_wal_insert_lsn()::text"
        )
        others, self._xid = xid - self._xid - 1, xid
        if others:
            raise StillWritten(f"{others} new transaction{'s' * (others > 1)}")
        return record_end_before(parse_lsn(lsn))

    def hold(self) -> None:
        """Keep checking until writes have been absent long enough to tell a stop from a pause."""
        while time.monotonic() < self._since + _QUIET_S:
            time.sleep(_RETRY_S)
            self.check()


def when_quiet[T](
    source: Session, wait_s: float, reporter: Reporter, prove: Callable[[Quiet], T]
) -> tuple[Quiet, T]:
    """Call `prove` repeatedly until the source has had no write during a call; return the watch for
    further writes, and that call's result.

    Raises NotNow after `wait_s`.
    """
    deadline = time.monotonic() + wait_s
    for attempt in itertools.count():
        try:
            quiet = Quiet(source)
            time.sleep(_RETRY_S)  # under load, `prove` would only add to it
            quiet.check()
            result = prove(quiet)
            quiet.check()
        except StillWritten as error:
            if time.monotonic() > deadline:
                why = error.message
                break
            if attempt == 0:
                reporter.notice(f"waiting for writes to stop ({error.message})")
            time.sleep(_RETRY_S)
        else:
            return quiet, result
    raise NotNow(
        f"the source is still written to ({why}). Stop its clients and repeat --finish; the import "
        "goes on meanwhile"
    )
