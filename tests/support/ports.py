"""Ports for tests: none is given to two of them, even while its server is down for a moment."""

from __future__ import annotations

from collections import deque

from boreal.local import ports

_REMEMBERED = 1000
_given: deque[int] = deque(maxlen=_REMEMBERED)


def free_ports(count: int) -> list[int]:
    found = ports.free_ports(count, avoid=_given)
    _given.extend(found)
    return found
