"""Finds free ports on this machine."""

from __future__ import annotations

import os
import random
import socket
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage

LOOPBACK: Final = "127.0.0.1"
PORTS_VARIABLE: Final = "BOREAL_PORTS"
"""The environment variable with the range, LOWEST-HIGHEST, from which internal ports are chosen."""
HIGHEST_PORT: Final = 65_535
_LOWEST_PORT = 10_000
_EPHEMERAL_DEFAULT = 32_768


def is_free(port: int, host: str = LOOPBACK) -> bool:
    """Whether a server could listen on this port now."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        # As servers do: connections that linger in TIME_WAIT are not in the way.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
    return True


@contextmanager
def reserved(*ports: int | None) -> Iterator[None]:
    """Keep `free_ports` in every process from choosing these ports during the block.

    Clients that connect are refused. None, and a port that is already taken, are skipped.
    """
    with ExitStack() as stack:
        for port in filter(None, ports):
            holder = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_STREAM))
            with suppress(OSError):  # whoever needs the port reports that
                holder.bind((LOOPBACK, port))
        yield


def accepts(port: int) -> bool:
    """Whether a server accepts connections on this loopback port."""
    try:
        with socket.create_connection((LOOPBACK, port), timeout=1):
            return True
    except OSError:
        return False


def free_ports(
    count: int,
    *,
    avoid: Iterable[int] = (),
    free: Callable[[int], bool] = is_free,
) -> list[int]:
    """Find ports in PORTS_VARIABLE's range. Raises BadUsage if there are too few.

    The search begins anywhere, so that two clusters that start at once rarely meet.
    """
    candidates = list(_port_range())
    start = random.SystemRandom().randrange(len(candidates))
    avoided = set(avoid)
    found: list[int] = []
    for port in candidates[start:] + candidates[:start]:
        if len(found) == count:
            break
        if port not in avoided and free(port):
            found.append(port)
    if len(found) < count:
        raise BadUsage(
            f"no {count} free ports from {candidates[0]} to {candidates[-1]}; ${PORTS_VARIABLE} "
            "names another range"
        )
    return found


def _port_range() -> range:
    """The range from which internal ports are chosen: $BOREAL_PORTS, or else below the kernel's
    ephemeral ports.
    """
    given = os.environ.get(PORTS_VARIABLE)
    if not given:
        return range(_LOWEST_PORT, max(_ephemeral_start(), _LOWEST_PORT + 1000))
    lowest, _, highest = given.partition("-")
    if (
        lowest.isdecimal()
        and highest.isdecimal()
        and 0 < int(lowest) <= int(highest) <= HIGHEST_PORT
    ):
        return range(int(lowest), int(highest) + 1)
    raise BadUsage(f"${PORTS_VARIABLE} is a range of ports, as in 20000-20999, not {given!r}")


def _ephemeral_start() -> int:
    try:
        text = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text()
    except FileNotFoundError:
        return _EPHEMERAL_DEFAULT
    return int(text.split()[0])
