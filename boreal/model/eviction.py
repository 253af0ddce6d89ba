"""The limit on the WAL that is kept for a storage node that lags, and the throttle. Pure."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from typing import Final

from boreal.errors import BadUsage

EVICTION_SETTING: Final = "boreal.storage_eviction_limit"
"""In MiB; 0: `default_limit_bytes`."""
MAX_EVICTION_MIB: Final = 1024 * 1024
MIN_DEFAULT_BYTES: Final = 1024 * 1024 * 1024
_DATABASE_DIVISOR: Final = 10
MIN_BYTES_PER_S: Final = 4 * 1024 * 1024
"""The writer waits for no node that catches up more slowly than this."""
_HALVINGS: Final = 6


def parse_eviction_limit(text: str) -> int:
    """The MiB of `EVICTION_SETTING`. Raises BadUsage."""
    if not (re.fullmatch(r"0|[1-9][0-9]{0,9}", text) and int(text) <= MAX_EVICTION_MIB):
        raise BadUsage(
            f"{EVICTION_SETTING} cannot be {text[:40]!r}: give whole MiB from 1 to "
            f"{MAX_EVICTION_MIB}, or 0 for the default"
        )
    return int(text)


def eviction_limit_mib(settings: Mapping[str, str]) -> int:
    """The setting's value in a cluster's settings; 0 if it is absent or invalid."""
    try:
        return parse_eviction_limit(settings.get(EVICTION_SETTING, "0"))
    except BadUsage:
        return 0


def default_limit_bytes(database_bytes: int) -> int:
    """It grows with the database, because an evicted node copies all of that again."""
    return max(MIN_DEFAULT_BYTES, database_bytes // _DATABASE_DIVISOR)


def throttled_bytes_per_s(lag_bytes: int, limit_bytes: int) -> float | None:
    """The most WAL to write while a node that lacks `lag_bytes` catches up; None: any.

    From half the limit on, it falls from 256 MiB to MIN_BYTES_PER_S. So the lag settles where the
    writer has the node's own speed, without that being measured.
    """
    room = max(0, limit_bytes - lag_bytes) / (limit_bytes / 2)
    return None if room >= 1 else MIN_BYTES_PER_S * math.exp2(_HALVINGS * room)
