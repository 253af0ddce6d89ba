"""Ports for tests: none is given to two of them, even while its server is down for a moment."""

from __future__ import annotations

from collections import deque

from boreal.local import ports
from tests.support.waiting import until

_REMEMBERED = 1000
_given: deque[int] = deque(maxlen=_REMEMBERED)


def free_ports(count: int) -> list[int]:
    found = ports.free_ports(count, avoid=_given)
    _given.extend(found)
    return found


def narrow_range(monkeypatch, count):
    """Let new fleets choose only among `count` adjacent free ports; return the middle one."""

    def adjacent():
        found = ports.free_ports(count, avoid=_given)
        return found if found[-1] - found[0] == count - 1 else None

    found = until(adjacent, "a range of free ports")
    monkeypatch.setenv(ports.PORTS_VARIABLE, f"{found[0]}-{found[-1]}")
    return found[count // 2]
