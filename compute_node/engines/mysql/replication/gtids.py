"""A set of GTIDs, as in a dump request or a binlog's header. Pure."""

from __future__ import annotations

import struct
from bisect import bisect_right
from typing import Final
from uuid import UUID

from boreal.errors import CorruptData

_NUMBER: Final = struct.Struct("<Q")
_INTERVAL: Final = struct.Struct("<QQ")
_UUID_BYTES: Final = 16
_TAGGED_FORMAT: Final = 1


class GtidSet:
    """A set of untagged GTIDs. Tagged ones come only from an import's start, not from binlogs."""

    def __init__(self) -> None:
        self._bounds: dict[bytes, list[int]] = {}
        """Each server UUID's intervals, ascending: the first number and the one after the last."""

    @classmethod
    def decode(cls, data: bytes) -> GtidSet:
        """Read MySQL's binary form. CorruptData if it is malformed."""
        decoded = cls()
        try:
            (count,), at = _NUMBER.unpack_from(data), _NUMBER.size
            if tagged := count >> 56 == _TAGGED_FORMAT:
                count = count >> 8 & (2**48 - 1)
            for _ in range(count):
                server, at = data[at : at + _UUID_BYTES], at + _UUID_BYTES
                tag_bytes = data[at] >> 1 if tagged else 0
                at += tagged + tag_bytes
                (intervals,), at = _NUMBER.unpack_from(data, at), at + _NUMBER.size
                for _ in range(intervals):
                    (first, end), at = _INTERVAL.unpack_from(data, at), at + _INTERVAL.size
                    if not tag_bytes:
                        decoded.add(server, first, end)
        except struct.error, IndexError:
            raise CorruptData("a GTID set is cut short") from None
        return decoded

    def add(self, server: bytes, first: int, end: int) -> None:
        """Add the numbers [first, end) of a server. CorruptData if there are none."""
        if not 0 < first < end:
            raise CorruptData(f"{first}-{end - 1} is no interval of GTIDs")
        bounds = self._bounds.setdefault(server, [])
        low, high = bisect_right(bounds, first - 1), bisect_right(bounds, end)
        # An odd position lies in an interval, which then supplies that bound.
        bounds[low:high] = [first] * (1 - low % 2) + [end] * (1 - high % 2)

    def has(self, server: bytes, first: int, end: int) -> bool:
        """Whether the set has all the numbers [first, end) of a server."""
        bounds = self._bounds.get(server, [])
        at = bisect_right(bounds, first)
        return at % 2 == 1 and end <= bounds[at]

    def covers(self, other: GtidSet) -> bool:
        """Whether the set has every GTID of `other`."""
        return all(self.has(*interval) for interval in other._intervals())

    def __str__(self) -> str:
        return ",".join(
            f"{UUID(bytes=server)}:{first}-{end - 1}" for server, first, end in self._intervals()
        )

    def _intervals(self) -> list[tuple[bytes, int, int]]:
        return [
            (server, first, end)
            for server, bounds in self._bounds.items()
            for first, end in zip(bounds[::2], bounds[1::2], strict=True)
        ]
