"""SQL expressions for WAL positions, for Boreal's clients that log in as an ordinary user.

Like Aurora, a cluster refuses functions such as `pg_current_wal_flush_lsn`, so the
expressions read the settings of `extension/aurora_access.c`. They call the function only on a
server that lacks those settings.
"""

from __future__ import annotations

from typing import Final

_POSITION: Final = "coalesce(current_setting('boreal.wal_{}_lsn', true)::pg_lsn, {}())".format

INSERT_LSN: Final = _POSITION("insert", "pg_current_wal_insert_lsn")
FLUSH_LSN: Final = _POSITION("flush", "pg_current_wal_flush_lsn")
REPLAY_LSN: Final = _POSITION("replay", "pg_last_wal_replay_lsn")
